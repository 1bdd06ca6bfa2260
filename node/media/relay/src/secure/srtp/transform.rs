//! The SRTP transforms of one master key: AES in counter mode with HMAC-SHA1 (RFC 3711, RFC 6188), and
//! AES-GCM (RFC 7714). They keep no state: the caller gives each packet's index.

use std::ops::Range;

use holdline_types::media::SrtpSuite;
use rtc_dtls::crypto_provider::providers::RingProvider;
use rtc_dtls::crypto_provider::{
    AeadAlgorithm, AeadCipher, CryptoError, HmacAlgorithm, Mac, RTCCryptoProvider, StreamCipher,
    StreamCipherAlgorithm, constant_time_eq,
};

use crate::rtp::{u16_at, u32_at};
use crate::secure::SecureError;

/// The flag in front of an SRTCP index that marks the packet as encrypted (RFC 3711 section 3.4).
pub(super) const ENCRYPTED: u64 = 1 << 31;

const HMAC_BYTES: usize = 20;
const GCM_TAG_BYTES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Rtp,
    Rtcp,
}

impl Kind {
    pub(super) fn ssrc(self, packet: &[u8]) -> Result<u32, SecureError> {
        u32_at(packet, if self == Self::Rtp { 8 } else { 4 }).ok_or(SecureError::Malformed)
    }
}

impl From<CryptoError> for SecureError {
    fn from(_: CryptoError) -> Self {
        Self::BadKey
    }
}

/// The session keys of one master key, for either RTP or RTCP.
pub(super) struct Transform {
    kind: Kind,
    cipher: Cipher,
    salt: Vec<u8>,
    tag_bytes: usize,
    /// The MKI that a received packet must have.
    mki: Vec<u8>,
}

enum Cipher {
    Counter(Box<dyn StreamCipher>, Box<dyn Mac>),
    Gcm(Box<dyn AeadCipher>),
}

/// The fields that protection has appended to a packet.
pub(super) struct Trailer {
    start: usize,
    tag: Range<usize>,
    /// The SRTCP index with its flag. It has no meaning in RTP.
    pub(super) index: u64,
}

/// What a cipher needs to know of a packet.
struct Parameters {
    /// Counter mode takes all of it, and GCM the first 12 bytes.
    iv: [u8; 16],
    /// The number of leading bytes that are not encrypted.
    clear: usize,
    /// The rollover counter, or the SRTCP index with its flag.
    suffix: [u8; 4],
}

fn counter_mode(key: &[u8]) -> Result<Box<dyn StreamCipher>, CryptoError> {
    use StreamCipherAlgorithm::{Aes128Ctr, Aes256Ctr};
    let algorithm = if key.len() == 16 { Aes128Ctr } else { Aes256Ctr };
    RingProvider::new().crypto().new_stream_cipher(algorithm, key)
}

fn gcm(key: &[u8]) -> Result<Cipher, CryptoError> {
    use AeadAlgorithm::{Aes128Gcm, Aes256Gcm};
    let algorithm = if key.len() == 16 { Aes128Gcm } else { Aes256Gcm };
    RingProvider::new().crypto().new_aead(algorithm, key).map(Cipher::Gcm)
}

/// Derives a session key or salt (RFC 3711 section 4.3.1, with a key derivation rate of zero).
fn derive(key: &[u8], salt: &[u8], label: u8, bytes: usize) -> Result<Vec<u8>, CryptoError> {
    let mut iv = [0; 16];
    iv[..salt.len()].copy_from_slice(salt);
    iv[7] ^= label;
    let mut derived = vec![0; bytes];
    counter_mode(key)?.apply_keystream(&iv, &mut derived)?;
    Ok(derived)
}

/// Returns the length of an RTP header with its extension, if the packet has all of it.
fn header_bytes(packet: &[u8]) -> Option<usize> {
    let first = packet.first()?;
    let mut bytes = 12 + 4 * usize::from(first & 0x0f);
    if first & 0x10 != 0 {
        bytes += 4 + 4 * usize::from(u16_at(packet, bytes + 2)?);
    }
    (bytes <= packet.len()).then_some(bytes)
}

impl Transform {
    /// `master` is the master key followed by its salt.
    pub(super) fn new(
        kind: Kind,
        suite: SrtpSuite,
        master: &[u8],
        mki: &[u8],
    ) -> Result<Self, SecureError> {
        if master.len() != suite.master_bytes() {
            return Err(SecureError::BadKey);
        }
        let (key, salt) = master.split_at(suite.key_bytes());
        // The labels of the key, the authentication key and the salt are consecutive (section 4.3.2).
        let label = if kind == Kind::Rtp { 0 } else { 3 };
        let session_key = derive(key, salt, label, key.len())?;
        let cipher = if suite.is_aead() {
            gcm(&session_key)?
        } else {
            let mac_key = derive(key, salt, label + 1, HMAC_BYTES)?;
            let mac = RingProvider::new().crypto().new_hmac(HmacAlgorithm::Sha1, &mac_key)?;
            Cipher::Counter(counter_mode(&session_key)?, mac)
        };
        let tag_bytes = match (suite, kind) {
            (SrtpSuite::AeadAes128Gcm | SrtpSuite::AeadAes256Gcm, _) => GCM_TAG_BYTES,
            // RTCP always has the long tag (RFC 4568 section 6.2).
            (SrtpSuite::AesCm128HmacSha1_32 | SrtpSuite::AesCm256HmacSha1_32, Kind::Rtp) => 4,
            _ => 10,
        };
        let salt = derive(key, salt, label + 2, salt.len())?;
        Ok(Self { kind, cipher, salt, tag_bytes, mki: mki.to_vec() })
    }

    /// `body` is the packet without a trailer.
    fn parameters(&self, body: &[u8], index: u64) -> Result<Parameters, SecureError> {
        let ssrc = self.kind.ssrc(body)?;
        let (clear, suffix, index) = match self.kind {
            Kind::Rtp => (header_bytes(body).ok_or(SecureError::Malformed)?, index >> 16, index),
            Kind::Rtcp if index & ENCRYPTED == 0 => (body.len(), index, index),
            Kind::Rtcp => (8, index, index & !ENCRYPTED),
        };
        // Both ciphers add the SSRC and the 48-bit index to the end of the salt.
        let position = (u128::from(ssrc) << 48 | u128::from(index)) << (8 * (16 - self.salt.len()));
        let mut iv = position.to_be_bytes();
        iv.iter_mut().zip(&self.salt).for_each(|(byte, salt)| *byte ^= salt);
        Ok(Parameters { iv, clear, suffix: (suffix as u32).to_be_bytes() })
    }

    /// Returns the length of the index that a packet carries.
    const fn index_bytes(&self) -> usize {
        match self.kind {
            Kind::Rtp => 0,
            Kind::Rtcp => 4,
        }
    }

    /// Encrypts a packet and appends its trailer, without an MKI. An SRTCP index includes its flag.
    pub(super) fn protect(&mut self, packet: &mut Vec<u8>, index: u64) -> Result<(), SecureError> {
        let Parameters { iv, clear, suffix } = self.parameters(packet, index)?;
        let carried = &suffix[..self.index_bytes()];
        match &mut self.cipher {
            Cipher::Counter(stream, mac) => {
                let mut tag = [0; HMAC_BYTES];
                stream.apply_keystream(&iv, &mut packet[clear..])?;
                mac.sign(&[&packet[..], &suffix[..]], &mut tag)?;
                packet.extend_from_slice(carried);
                packet.extend_from_slice(&tag[..self.tag_bytes]);
            }
            Cipher::Gcm(aead) => {
                let mut tag = [0; GCM_TAG_BYTES];
                let associated = [&packet[..clear], carried].concat();
                aead.seal_in_place(&iv[..12], &associated, &mut packet[clear..], &mut tag)?;
                packet.extend_from_slice(&tag);
                packet.extend_from_slice(carried);
            }
        }
        Ok(())
    }

    /// Returns the trailer of a packet, unless the packet is too short or has another MKI.
    pub(super) fn trailer(&self, packet: &[u8]) -> Option<Trailer> {
        let start =
            packet.len().checked_sub(self.index_bytes() + self.mki.len() + self.tag_bytes)?;
        // The tag follows the index and the MKI, except with GCM (RFC 7714 sections 8.2 and 9.2).
        let (tag_at, index_at) = match self.cipher {
            Cipher::Counter(..) => (packet.len() - self.tag_bytes, start),
            Cipher::Gcm(_) => (start, start + self.tag_bytes),
        };
        let index = u32_at(packet, index_at).unwrap_or_default().into();
        let has_mki = packet[index_at + self.index_bytes()..].starts_with(&self.mki);
        has_mki.then_some(Trailer { start, tag: tag_at..tag_at + self.tag_bytes, index })
    }

    /// Authenticates and decrypts a packet, and removes its trailer. A rejected packet is unchanged.
    pub(super) fn unprotect(
        &mut self,
        packet: &mut Vec<u8>,
        index: u64,
    ) -> Result<(), SecureError> {
        let Trailer { start, tag, .. } = self.trailer(packet).ok_or(SecureError::NotAuthentic)?;
        let Parameters { iv, clear, suffix } = self.parameters(&packet[..start], index)?;
        let carried = &suffix[..self.index_bytes()];
        match &mut self.cipher {
            Cipher::Counter(stream, mac) => {
                let mut expected = [0; HMAC_BYTES];
                mac.sign(&[&packet[..start], &suffix[..]], &mut expected)?;
                if !constant_time_eq(&packet[tag], &expected[..self.tag_bytes]) {
                    return Err(SecureError::NotAuthentic);
                }
                stream.apply_keystream(&iv, &mut packet[clear..start])?;
            }
            Cipher::Gcm(aead) => {
                let associated = [&packet[..clear], carried].concat();
                // A failure destroys the text, which another key or index may still fit.
                let mut text = packet[clear..start].to_vec();
                aead.open_in_place(&iv[..12], &associated, &mut text, &packet[tag])
                    .map_err(|_| SecureError::NotAuthentic)?;
                packet[clear..start].copy_from_slice(&text);
            }
        }
        packet.truncate(start);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_derive_as_in_rfc_6188_section_7_2() {
        let master = "f0f04914b513f2763a1b1fa130f10e2998f6f6e43e4309d1e622a0e332b9f1b6\
            3b04803de51ee7c96423ab5b78d2";
        let master = hex::decode(master).unwrap();
        let expected = [
            "5ba1064e30ec51613cad926c5a28ef731ec7fb397f70a960653caf06554cd8c4",
            "fd9c32d39ed5fbb5a9dc96b30818454d1313dc05",
            "fa31791685ca444a9e07c6c64e93",
        ];
        for (label, expected) in (0..).zip(expected) {
            let derived = derive(&master[..32], &master[32..], label, expected.len() / 2).unwrap();
            assert_eq!(hex::encode(derived), expected);
        }
    }

    #[test]
    fn gcm_packets_match_rfc_7714_sections_16_and_17() {
        let rtp = "8040f17b8041f8d35501a0b247616c6c696120657374206f6d6e69732064697669736120696e2070\
            61727465732074726573";
        let rtcp = "81c8000d4d6172734e5450314e545032525450200000042a0000e9304c756e61deadbeefdeadbeef\
            deadbeefdeadbeefdeadbeef";
        let with_128 = [
            "8040f17b8041f8d35501a0b2f24de3a3fb34de6cacba861c9d7e4bcabe633bd50d294e6f42a5f47a51c7d1\
            9b36de3adf8833899d7f27beb16a9152cf765ee4390cce",
            "81c8000d4d61727363e94885dcdab67ca727d7662f6b7e997ff5c0f76c06f32dc676a5f1730d6fda4ce09b\
            4686303ded0bb9275bc84aa45896cf4d2fc5abf87245d9eade800005d4",
        ];
        let with_256 = [
            "8040f17b8041f8d35501a0b232b1de78a822fe12ef9f78fa332e33aab18012389a58e2f3b50b2a0276ffae\
            0f1ba63799b87b7aa3db36dfffd6b0f9bb7878d7a76c13",
            "81c8000d4d617273d50ae4d1f5ce5d304ba297e47d470c282c3ece5dbffe0a50a2eaa5c1110555be8415f6\
            58c61de0476f1b6fad1d1eb30c4446839f57ff6f6cb26ac3be800005d4",
        ];
        let inputs = [(Kind::Rtp, rtp, 0xf17b), (Kind::Rtcp, rtcp, ENCRYPTED | 0x5d4)];
        for (key_bytes, outputs) in [(16, with_128), (32, with_256)] {
            for ((kind, plain, index), expected) in inputs.into_iter().zip(outputs) {
                let key: Vec<u8> = (0..key_bytes).collect();
                let mut transform = Transform {
                    kind,
                    cipher: gcm(&key).unwrap(),
                    salt: b"Quid pro quo".to_vec(),
                    tag_bytes: GCM_TAG_BYTES,
                    mki: Vec::new(),
                };
                let mut packet = hex::decode(plain).unwrap();
                transform.protect(&mut packet, index).unwrap();
                assert_eq!(hex::encode(&packet), expected);
                transform.unprotect(&mut packet, index).unwrap();
                assert_eq!(hex::encode(&packet), plain);
            }
        }
    }
}
