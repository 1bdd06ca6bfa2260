//! Index terms, as keyed hashes (SipHash-2-4). Without the key, the index does not reveal which
//! numbers it contains.
//!
//! A number has one term for its full text and one for each prefix length in [`LENGTHS`]. A prefix
//! entry also stores one hash byte (a *hint*) for each longer prefix up to the next indexed length.
//! A query for such a prefix can then skip most CDRs without reading them.

use std::hash::Hasher as _;

use holdline_model::program::Origin;
use holdline_model::{
    CallIdentifier, Cdr, CdrId, GroupId, HistoryKind, HistoryRecord, NumberPattern,
};

use super::segments::{pack, prefix as segment_prefix};

/// The prefix lengths that have their own term, in bytes.
const LENGTHS: [usize; 3] = [2, 5, 8];

/// The longest prefix for which entries carry a hint.
const LONGEST: usize = 11;

/// The field that a term indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TermKind {
    Tenant = 2,
    CallId = 3,
    Caller = 4,
    Callee = 5,
    /// The position of the prefix length in [`LENGTHS`] is added to this value.
    CallerPrefix = 6,
    CalleePrefix = 9,
    /// Every record of a kind that is rare among the CDRs.
    Any = 12,
}

/// A term: the group, the kind and the hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IndexTerm([u8; PREFIX]);

/// A filter on an entry's value: an offset and the byte required there.
pub(super) type TermHint = (usize, u8);

/// Computes terms.
#[derive(Clone, Copy, Debug)]
pub(super) struct TermHasher {
    group: GroupId,
    key: (u64, u64),
}

/// The maximum number of hint bytes in an entry's value.
pub(super) const HINTS: usize = 3;

/// The length of a term: group, kind and hash.
const PREFIX: usize = 2 + 1 + HASH;
const HASH: usize = 6;

/// The length of an entry's key: the term, a tag, the segment and the ID.
pub(super) const ENTRY: usize = PREFIX + 1 + 8 + 8;

impl TermHasher {
    pub(super) fn new(group: GroupId, key: [u8; 16]) -> Self {
        let half = |at: usize| {
            let bytes = key.get(at..at + 8).and_then(|bytes| bytes.first_chunk::<8>());
            u64::from_le_bytes(*bytes.unwrap_or(&[0; 8]))
        };
        Self { group, key: (half(0), half(8)) }
    }

    /// Returns a value that changes with the key and with the index layout.
    pub(super) fn fingerprint(&self) -> u64 {
        self.hash(0, FORMAT)
    }

    /// Returns the hasher for one kind of record. No two kinds share a term.
    pub(super) const fn for_kind(&self, kind: HistoryKind) -> Self {
        Self { group: self.group, key: (self.key.0 ^ kind as u64, self.key.1) }
    }

    /// Like [`Self::of`], for a record of any kind.
    pub(super) fn of_record(&self, record: &HistoryRecord, mut add: impl FnMut(IndexTerm, &[u8])) {
        let hash = self.for_kind(record.kind());
        if let HistoryRecord::Interim(interim) = record {
            add(hash.any(), &[]);
            // The record of a side charge has no Call-ID of ours.
            add(hash.call_id(&interim.call.to_string()), &[]);
        }
        hash.of(record.cdr(), add);
    }

    /// Returns the term that all interim records have.
    pub(super) fn any(&self) -> IndexTerm {
        self.term(TermKind::Any as u8, &[])
    }

    /// Calls `add` with each term of a CDR and the value of its entry.
    pub(super) fn of(&self, cdr: &Cdr, mut add: impl FnMut(IndexTerm, &[u8])) {
        add(self.term(TermKind::Tenant as u8, cdr.tenant.as_bytes()), &[]);
        // An inbound call may belong to a carrier's tenant, and be run by another's application.
        if let Some(program) = &cdr.details.program
            && program.origin == Origin::Inbound
            && program.tenant != cdr.tenant
        {
            add(self.tenant(&program.tenant), &[]);
        }
        add(self.call_id(&cdr.caller_call_id), &[]);
        add(self.call_id(&cdr.callee_call_id), &[]);
        let dialed = cdr.decision.as_ref().and_then(|decision| decision.dialed());
        let dialed = dialed.map(|(number, _)| number).filter(|number| *number != cdr.callee());
        for (number, other, whole, prefix) in [
            (Some(cdr.caller()), None, TermKind::Caller, TermKind::CallerPrefix),
            (Some(cdr.callee()), dialed, TermKind::Callee, TermKind::CalleePrefix),
            (dialed, Some(cdr.callee()), TermKind::Callee, TermKind::CalleePrefix),
        ] {
            let Some(number) = number.map(str::as_bytes) else { continue };
            add(self.term(whole as u8, number), &[]);
            for ((length, kind), next) in prefixes(prefix).zip(after()) {
                let Some(leading) = number.get(..length) else { break };
                // Two numbers with the same prefix share its entry, which then has no hints.
                let is_shared = other.is_some_and(|other| other.as_bytes().starts_with(leading));
                let next = if is_shared { length } else { next };
                let mut hints = [0; HINTS];
                let mut known = 0;
                for (hint, longer) in hints.iter_mut().zip(length + 1..next) {
                    let Some(leading) = number.get(..longer) else { break };
                    *hint = self.hint(leading);
                    known += 1;
                }
                add(self.term(kind, leading), hints.get(..known).unwrap_or(&[]));
            }
        }
    }

    pub(super) fn tenant(&self, tenant: &str) -> IndexTerm {
        self.term(TermKind::Tenant as u8, tenant.as_bytes())
    }

    /// The Call-IDs that we generate share the term of their call's ID, so that the ID finds the CDR
    /// whichever party was the callee.
    pub(super) fn call_id(&self, call_id: &str) -> IndexTerm {
        let call_id = &*holdline_model::bounded(call_id);
        let ours = CallIdentifier::from_tag(call_id.as_bytes())
            .map(|identifier| identifier.call.to_string());
        self.term(TermKind::CallId as u8, ours.as_deref().unwrap_or(call_id).as_bytes())
    }

    pub(super) fn caller(&self, pattern: &NumberPattern) -> Option<(IndexTerm, Option<TermHint>)> {
        self.number(pattern, TermKind::Caller, TermKind::CallerPrefix)
    }

    pub(super) fn callee(&self, pattern: &NumberPattern) -> Option<(IndexTerm, Option<TermHint>)> {
        self.number(pattern, TermKind::Callee, TermKind::CalleePrefix)
    }

    /// Returns the term and hint for a pattern, or `None` if the prefix is too short to be indexed.
    fn number(
        &self,
        pattern: &NumberPattern,
        whole: TermKind,
        prefix: TermKind,
    ) -> Option<(IndexTerm, Option<TermHint>)> {
        let text = pattern.text().as_bytes();
        if !pattern.is_prefix() {
            return Some((self.term(whole as u8, text), None));
        }
        let (length, kind) = prefixes(prefix).filter(|(length, _)| *length <= text.len()).last()?;
        let longest = text
            .len()
            .min(LONGEST)
            .min(LENGTHS.into_iter().find(|next| *next > length).map_or(LONGEST, |next| next - 1));
        let hint = (longest > length)
            .then(|| text.get(..longest).map(|leading| (longest - length - 1, self.hint(leading))));
        Some((self.term(kind, text.get(..length)?), hint.flatten()))
    }

    fn term(&self, kind: u8, text: &[u8]) -> IndexTerm {
        let mut term = [0; PREFIX];
        let (group, rest) = term.split_at_mut(2);
        group.copy_from_slice(&self.group.0.to_be_bytes());
        if let Some((first, hash)) = rest.split_first_mut() {
            *first = kind;
            hash.copy_from_slice(
                self.hash(kind, text).to_be_bytes().get(..HASH).unwrap_or(&[0; HASH]),
            );
        }
        IndexTerm(term)
    }

    fn hint(&self, text: &[u8]) -> u8 {
        self.hash(0xff, text).to_be_bytes()[7]
    }

    #[expect(
        deprecated,
        reason = "the only keyed hash in the standard library with a stable output"
    )]
    fn hash(&self, kind: u8, text: &[u8]) -> u64 {
        let mut hasher = std::hash::SipHasher::new_with_keys(self.key.0, self.key.1);
        hasher.write(&[kind]);
        hasher.write(text);
        hasher.finish()
    }
}

impl IndexTerm {
    pub(super) const fn group(&self) -> GroupId {
        let [high, low, ..] = self.0;
        GroupId(u16::from_be_bytes([high, low]))
    }

    /// Returns the key of this term's entry for a CDR in `segment`.
    pub(super) fn entry(&self, segment: CdrId, id: CdrId) -> [u8; ENTRY] {
        let [_, _, term @ ..] = self.0;
        let start = segment_prefix(self.group(), segment);
        let mut key = [0; ENTRY];
        let (head, rest) = key.split_at_mut(start.len());
        head.copy_from_slice(&start);
        let (middle, tail) = rest.split_at_mut(term.len());
        middle.copy_from_slice(&term);
        tail.copy_from_slice(&pack(id).to_be_bytes());
        key
    }
}

/// Returns the CDR ID in an entry's key.
pub(super) fn id_of(key: &[u8]) -> Option<CdrId> {
    let [.., high, low] = *key else { return None };
    let packed = u64::from_be_bytes(*key.last_chunk::<8>().filter(|_| key.len() == ENTRY)?);
    Some(CdrId { index: packed >> 16, position: u16::from_be_bytes([high, low]).into() })
}

/// Returns the indexed prefix lengths with their term kinds.
fn prefixes(kind: TermKind) -> impl Iterator<Item = (usize, u8)> {
    LENGTHS.into_iter().zip(kind as u8..)
}

/// Returns, for each indexed length, the first length that its hints do not cover.
fn after() -> impl Iterator<Item = usize> {
    LENGTHS.into_iter().skip(1).chain([LONGEST + 1])
}

/// Change this whenever the computation of terms changes.
const FORMAT: &[u8] = b"cdr index 4";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::samples::cdr;

    fn hash() -> TermHasher {
        TermHasher::new(GroupId(1), [7; 16])
    }

    fn terms(from: &str) -> Vec<(IndexTerm, Vec<u8>)> {
        let mut record = cdr(5, 6);
        record.from = format!("sip:{from}@192.0.2.1");
        let mut terms = Vec::new();
        hash().of(&record, |term, value| terms.push((term, value.to_vec())));
        terms
    }

    /// Returns true if the index yields `number` as a candidate for `pattern`.
    fn finds(number: &str, pattern: &str) -> bool {
        let (term, hint) = hash().caller(&pattern.parse().unwrap()).expect("a term");
        let found = terms(number).into_iter().find(|(other, _)| *other == term);
        found.is_some_and(|(_, value)| {
            hint.is_none_or(|(place, byte)| value.get(place) == Some(&byte))
        })
    }

    #[test]
    fn a_number_is_found_by_its_full_text_and_by_every_prefix() {
        let number = "+4930123456789";
        assert!(finds(number, number));
        for length in 2..=number.len() {
            let leading = number.get(..length).unwrap();
            assert!(finds(number, &format!("{leading}*")), "{leading}");
        }
        for other in ["+4931*", "+48*", "+4930123456780", "+49301234567890", "+493012345679"] {
            assert!(!finds(number, other), "{other}");
        }
        // Hints cover only `LONGEST` bytes, so a later difference is left to the query's filter.
        assert!(finds(number, "+493012345679*"));
    }

    #[test]
    fn a_one_character_prefix_has_no_term() {
        assert!(hash().caller(&"+*".parse().unwrap()).is_none());
    }

    #[test]
    fn short_numbers_have_only_the_terms_that_fit() {
        assert!(finds("112", "112") && finds("112", "11*") && !finds("112", "1120*"));
        assert_eq!(terms("1").len() + 1, terms("11").len());
    }

    #[test]
    fn keys_contain_the_id_and_hashes_depend_on_the_key() {
        let id = CdrId { index: 0x0102_0304_0506, position: 0x0708 };
        let key = hash().tenant("acme").entry(id, id);
        assert_eq!((key.len(), id_of(&key)), (26, Some(id)));
        assert_eq!(id_of(&key[1..]), None);
        let other = TermHasher::new(GroupId(1), [8; 16]);
        assert_ne!(other.tenant("acme"), hash().tenant("acme"));
        assert_ne!(other.fingerprint(), hash().fingerprint());
    }
}
