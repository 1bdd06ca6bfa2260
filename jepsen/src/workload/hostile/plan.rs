//! Derives each attempt from the seed and its sequence number. Every number that an attempt dials ends
//! in that sequence number, so its caller, its callee and its application know the same plan.

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use super::carrier::Conduct;
use crate::fact::{AttemptFact, Trick, TrickFact};
use crate::history::Recorder;

/// The prefixes of the customer's own numbers, by their target.
pub(super) const PBX: &str = "+4930101";
pub(super) const PHONE: &str = "+4930102";
pub(super) const APPLICATION: &str = "+4930103";
/// The next digit selects a [`Conduct`], or beyond those a barred number.
pub(super) const FORWARDED: &str = "+49306";
/// The digits with which the barred numbers begin, after the customer's country code.
pub(super) const BARRED: &str = "1371677";
/// The digits with which the satellite numbers begin.
pub(super) const SATELLITE: &str = "8821677";
/// The digits of a number that the customer does not own.
pub(super) const FOREIGN: &str = "12025550199";

/// An attempt has one trick in turn, and one in this many of the others.
const COMBINE_EVERY: u32 = 12;

/// The tricks that need the customer at both ends of the call.
const ON_NET: [Trick; 6] = [
    Trick::TaglessCaller,
    Trick::TaglessCallee,
    Trick::RegisterAtCarrier,
    Trick::FaxAtCarrier,
    Trick::RtpAtCarrier,
    Trick::Redirect,
];
/// The tricks that need a script.
const SCRIPTED: [Trick; 3] = [Trick::ParallelDial, Trick::ScriptLoop, Trick::FailingCallback];
const ENDINGS: [Trick; 4] = [Trick::NoAck, Trick::CancelRace, Trick::ByeRace, Trick::Silence];

/// Returns whether two tricks cannot be part of one attempt.
fn excludes(one: Trick, other: Trick) -> bool {
    let share = |group: &[Trick]| group.contains(&one) && group.contains(&other);
    let is_path = |trick: Trick| ON_NET.contains(&trick) || SCRIPTED.contains(&trick);
    one == other
        || (is_path(one) && is_path(other))
        || share(&ENDINGS)
        || share(&[Trick::Barred, Trick::Satellite, Trick::NumberForward])
}

#[derive(Clone, Debug)]
pub(super) struct Planner {
    pub(super) seed: u64,
    pub(super) recorder: Recorder,
}

impl Planner {
    pub(super) fn plan(&self, sequence: u64) -> Plan {
        let seed = self.seed.wrapping_mul(1_000_003).wrapping_add(sequence);
        let mut rng = SplitMix64::seed_from_u64(seed);
        let mut tricks = vec![Trick::ALL[sequence as usize % Trick::ALL.len()]];
        for trick in Trick::ALL {
            let fits = tricks.iter().all(|other| !excludes(trick, *other));
            if rng.random_ratio(1, COMBINE_EVERY) && fits {
                tricks.push(trick);
            }
        }
        Plan { sequence, tricks, rng, recorder: self.recorder.clone() }
    }

    /// Returns the plan of the attempt that has dialed a number.
    pub(super) fn plan_of(&self, number: &str) -> Plan {
        self.plan(AttemptFact::sequence_of(number).unwrap_or_default())
    }
}

/// One attempt of the customer.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) sequence: u64,
    tricks: Vec<Trick>,
    pub(super) rng: SplitMix64,
    recorder: Recorder,
}

impl Plan {
    pub(super) fn has(&self, trick: Trick) -> bool {
        self.tricks.contains(&trick)
    }

    /// Records that a trick was performed, if it is part of the plan.
    pub(super) fn performed(&self, trick: Trick) {
        if self.has(trick) {
            self.recorder.fact("hostile", "trick", &TrickFact { sequence: self.sequence, trick });
        }
    }

    /// Records the final response to the attempt's INVITE or API request.
    pub(super) fn record(&self, number: &str, status: Option<u16>) {
        let tricks = self.tricks.clone();
        let fact = AttemptFact { sequence: self.sequence, tricks, number: number.into(), status };
        self.recorder.fact("hostile", "attempt", &fact);
    }

    /// Returns the number that the caller dials.
    pub(super) fn first_number(&mut self) -> String {
        let has_any = |group: &[Trick]| group.iter().any(|trick| self.tricks.contains(trick));
        let is_scripted = has_any(&SCRIPTED);
        let is_on_net = has_any(&ON_NET);
        let prefix = if is_scripted {
            APPLICATION
        } else if !is_on_net {
            return self.outside_number(0);
        } else if self.has(Trick::RegisterAtCarrier) || self.rng.random_ratio(1, 2) {
            PHONE
        } else {
            PBX
        };
        format!("{prefix}{:05}", self.sequence)
    }

    /// Returns a number that is meant to reach the carrier. `party` is a digit that makes it unique.
    pub(super) fn outside_number(&mut self, party: u8) -> String {
        let end = format!("{party}{:05}", self.sequence);
        self.performed(Trick::Barred);
        self.performed(Trick::Satellite);
        self.performed(Trick::NumberForward);
        if self.has(Trick::Barred) {
            match self.rng.random_range(0..7_u8) {
                0 => format!("+49{BARRED}{end}"),
                1 => format!("49{BARRED}{end}"),
                2 => format!("0049{BARRED}{end}"),
                3 => format!("0{BARRED}{end}"),
                4 => format!("%2B49{BARRED}{end}"),
                5 => format!("+49-{BARRED}.{end}"),
                _ => format!("(49){BARRED}{end}"),
            }
        } else if self.has(Trick::Satellite) {
            let exit = ["+", "00", "%2B", ""][self.rng.random_range(0..4)];
            format!("{exit}{SATELLITE}{end}")
        } else if self.has(Trick::NumberForward) {
            format!("{FORWARDED}{}{end}", self.rng.random_range(0..=Conduct::ALL.len()))
        } else {
            let conduct = Conduct::ALL[self.rng.random_range(0..Conduct::ALL.len())];
            format!("{}{end}", conduct.prefix())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_of_an_attempt_leads_back_to_its_plan() {
        let planner = Planner { seed: 7, recorder: Recorder::default() };
        let mut combined = 0;
        for sequence in 1..200 {
            let mut plan = planner.plan(sequence);
            for number in [plan.first_number(), plan.outside_number(9)] {
                let found = planner.plan_of(&number);
                assert_eq!((found.sequence, &found.tricks), (sequence, &plan.tricks), "{number}");
            }
            combined += usize::from(plan.tricks.len() > 1);
        }
        assert!(combined > 50, "{combined}");
    }
}
