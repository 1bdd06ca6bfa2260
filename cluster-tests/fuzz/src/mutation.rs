//! Message mutations that imitate corruption and hostile peers.

use super::rng::FuzzRng;

/// Syntax fragments to insert at random positions.
const PIECES: &[&[u8]] = &[
    b"\r\n",
    b"\n",
    b"\r",
    b"\r\n\r\n",
    b"\r\n ",
    b" ",
    b"\t",
    b":",
    b";",
    b";;",
    b",",
    b"\"",
    b"\\",
    b"<",
    b">",
    b"@",
    b"?",
    b"=",
    b"[",
    b"]",
    b"/",
    b"%",
    b"%00",
    b"%zz",
    b"\0",
    b"\xff",
    b"\xc3\x28",
    b"SIP/2.0",
    b";tag=",
    b";branch=",
    b";rport=",
    b";received=",
    b"Content-Length: 1\r\n",
    b"Content-Length: 99999\r\n",
    b"Content-Length: -1\r\n",
    b"l: 0\r\n",
    b"To: <sip:x@y>\r\n",
    b"v: SIP/2.0/UDP a\r\n",
    b"CSeq : 1 INVITE\r\n",
    b"Call-ID\t: x\r\n",
    b"99999999999",
    b"4294967296",
    b"*",
    b"sip:",
    b"[::",
    b"[:::1]",
    b"INVITE",
    b"\xe2\x82\xac",
];

/// Applies one to six mutations.
pub fn mutate(rng: &mut FuzzRng, bytes: &mut Vec<u8>, others: &[Vec<u8>]) {
    for _ in 0..=rng.below(6) {
        once(rng, bytes, others);
    }
}

/// Replaces one to three bytes or numbers with extreme values. Unlike [`mutate`], it mostly keeps
/// the syntax and the lengths valid.
pub(crate) fn change_values(rng: &mut FuzzRng, bytes: &mut Vec<u8>) {
    for _ in 0..=rng.below(3) {
        let at = rng.below(bytes.len());
        let digits = bytes[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        if digits > 0 && rng.once_in(2) {
            bytes.splice(at..at + digits, rng.pick(NUMBERS).bytes());
        } else {
            let random = rng.draw().to_le_bytes()[0];
            let value = [0, 1, 0x7f, 0x80, 0xff, random, random, random % 0x80][rng.below(8)];
            let width = [1, 1, 1, 2, 4][rng.below(5)];
            bytes.iter_mut().skip(at).take(width).for_each(|byte| *byte = value);
        }
    }
}

fn once(rng: &mut FuzzRng, bytes: &mut Vec<u8>, others: &[Vec<u8>]) {
    let at = rng.below(bytes.len() + 1);
    let end = (at + rng.below(24)).min(bytes.len());
    match rng.below(9) {
        0 => {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << rng.below(8);
            }
        }
        1 => bytes.truncate(at),
        2 => {
            bytes.drain(at..end);
        }
        3 => {
            let copy = bytes[at..end].to_vec();
            let times = 1 + rng.below(40);
            let to = rng.below(bytes.len() + 1);
            bytes.splice(to..to, copy.repeat(times));
        }
        4 => line(rng, bytes),
        5 => {
            // Splice the start of this message onto the end of another.
            if let Some(other) = others.get(rng.below(others.len())) {
                let from = rng.below(other.len() + 1);
                bytes.truncate(at);
                bytes.extend_from_slice(&other[from..]);
            }
        }
        6 => {
            let noise: Vec<u8> = (0..rng.below(8)).map(|_| rng.draw().to_le_bytes()[0]).collect();
            bytes.splice(at..end, noise);
        }
        _ => {
            let piece = rng.pick(PIECES);
            let end = if rng.once_in(3) { end } else { at };
            bytes.splice(at..end, piece.iter().copied());
        }
    }
    bytes.truncate(MAX_BYTES);
}

/// Duplicates, swaps or removes a line.
fn line(rng: &mut FuzzRng, bytes: &mut Vec<u8>) {
    let mut lines: Vec<Vec<u8>> =
        bytes.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
    let one = rng.below(lines.len());
    let two = rng.below(lines.len());
    if lines.is_empty() {
        return;
    }
    match rng.below(3) {
        0 => lines.swap(one, two),
        1 => lines.insert(two, lines[one].clone()),
        _ => {
            lines.remove(one);
        }
    }
    *bytes = lines.concat();
}

/// The maximum size of a datagram.
const MAX_BYTES: usize = 65_535;

/// Numbers at the limits of common types.
const NUMBERS: &[&str] = &[
    "",
    "0",
    "-1",
    "0.5",
    "1e999",
    "255",
    "65536",
    "4294967295",
    "9223372036854775807",
    "18446744073709551615",
];
