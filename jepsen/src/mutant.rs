//! Known bugs that test the harness itself: a specific checker must detect each one.
//!
//! Only the `holdline-mutant` binary can activate a bug, which `HOLDLINE_MUTANT` selects; see
//! `holdline_model::mutant`.

/// A known bug.
#[derive(Clone, Copy, Debug)]
pub struct Mutant {
    /// The value of `HOLDLINE_MUTANT`.
    pub name: &'static str,
    /// A description of the bug.
    pub about: &'static str,
    /// The `jepsen run` arguments that expose the bug.
    pub run: &'static str,
    /// The checker that must detect the bug, or the kind of harm that it must cause. Alternatives are
    /// separated by `|`.
    pub checker: &'static str,
}

const fn mutant(
    name: &'static str,
    about: &'static str,
    run: &'static str,
    checker: &'static str,
) -> Mutant {
    Mutant { name, about, run, checker }
}

/// The mutants that real processes show reliably. `commit-without-leader-sync` harms a call only if
/// the power fails during one particular sync, so the simulation detects that one.
pub const ALL: [Mutant; 19] = [
    mutant(
        "ack-before-sync",
        "log entries are acknowledged before they are synced",
        // A checkpoint syncs the log too, so a cut just after one loses nothing.
        "--fault power-cut-all,power-cut-all,power-cut-all",
        // If even the cluster's first entry is lost, the nodes stay down.
        "WrongCdr|Dropped|converge",
    ),
    mutant(
        "answer-before-commit",
        "100 Trying is sent before the admission is committed",
        "--fault quorum-loss",
        "commit-first",
    ),
    mutant(
        "no-epoch-check",
        "commands from an earlier epoch are applied",
        // The delay keeps commands in flight while the slots move.
        "--fault delay+drain,delay+drain --rate 20",
        // A stale admission can create a call that no node serves and no user agent sees.
        "Failed|Dropped|Stranded|RungTwice|BilledTwice|WrongCdr|call-leak",
    ),
    mutant("no-lease", "leases never expire", "--fault partition-leader", "fencing"),
    mutant(
        "trusts-reset",
        "the leader takes a reset connection for proof that a node has exited",
        "--fault partition-reset",
        "fencing",
    ),
    mutant("hangs-up", "the switch hangs up healthy calls", "--fault stall", "Dropped"),
    mutant(
        "green-while-down",
        "the health stays green while a node is unreachable",
        "--fault partition-follower",
        "tolerance",
    ),
    mutant(
        "cdr-on-the-owner-only",
        "only a call's owner stores its CDR",
        "--fault kill-follower",
        "WrongCdr",
    ),
    mutant(
        "diverging-apply",
        "one node records another time for each move of a slot",
        // No other observer reads that time, so only the replicas' digests show it.
        "--fault drain",
        "converge",
    ),
    mutant(
        "no-gratuitous-arp",
        "no gratuitous ARP is sent when a virtual IP moves",
        "--fault kill-long",
        "Failed",
    ),
    mutant(
        "timer-without-commit",
        "a call at its maximum duration is hung up before the hang-up is committed",
        // A call must expire after the quorum is gone, which a slow setup can miss.
        "--fault quorum-loss-timer,quorum-loss-timer",
        "commit-first",
    ),
    mutant(
        "reservations-not-shared",
        "a call reserves money regardless of what other calls hold",
        "--workload balance --fault kill-follower",
        "balance",
    ),
    mutant(
        "batch-not-planned",
        "an S3 object is written before its range of CDRs is committed",
        "--workload sinks --fault kill-leader",
        "sinks",
    ),
    mutant(
        "no-tombstone",
        "ended calls leave no tombstone",
        "--fault drop-then-kill,drop-then-kill",
        "protocol",
    ),
    mutant(
        "snapshot-without-tombstones",
        "snapshots omit tombstones",
        "--fault kill-long --rate 20",
        "converge",
    ),
    mutant(
        "checkpoint-without-calls",
        "a checkpoint omits the changed calls",
        // Several checkpoints fall between the first lasting calls and the cut.
        "--fault power-cut-all",
        "Dropped|Stranded|WrongCdr|call-leak|converge",
    ),
    mutant(
        "bucket-refilled-on-takeover",
        "a takeover refills the rate limiters' token buckets",
        "--workload limits --fault kill-follower",
        "limits",
    ),
    mutant(
        "ack-before-commit",
        "POST /v1/calls gets its 201 before the admission is committed",
        // Each kill loses about three calls.
        "--workload api-calls --fault kill-leader,kill-follower,kill-leader",
        "api-calls",
    ),
    mutant(
        "surplus-unbilled",
        "the answer of a losing fork is hung up without a CDR",
        "--workload hostile --fault kill-follower,kill-leader,kill-follower",
        "ledger",
    ),
];
