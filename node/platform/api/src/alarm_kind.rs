//! The alarm kinds. `docs/reference/alarms.md` is generated from this list.

use holdline_model::Name;
use holdline_model::alarm::{AlarmKey, AlarmMatcher, AlarmTable, Finding, Severity};

macro_rules! alarm_kinds {
    ($(
        $kind:ident $name:literal $severity:ident, blocks_restart = $blocks_restart:literal:
        $condition:literal => $remedy:literal;
    )+) => {
        /// A condition that raises an alarm. If the health check reports the same condition, the
        /// name equals its reason code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum AlarmKind {
            $(#[doc = $condition] $kind,)+
        }

        impl AlarmKind {
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// Returns the name used in the API and in metric labels.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$kind => $name,)+ }
            }

            #[must_use]
            pub const fn severity(self) -> Severity {
                match self { $(Self::$kind => Severity::$severity,)+ }
            }

            /// Returns whether a planned restart of a node must wait, because it could make the
            /// problem worse. `holdline upgrade` does not continue during such a problem.
            #[must_use]
            pub const fn blocks_restart(self) -> bool {
                match self { $(Self::$kind => $blocks_restart,)+ }
            }

            /// Returns the condition that raises the alarm.
            #[must_use]
            pub const fn condition(self) -> &'static str {
                match self { $(Self::$kind => $condition,)+ }
            }

            /// Returns what an operator should do about the alarm.
            #[must_use]
            pub const fn remedy(self) -> &'static str {
                match self { $(Self::$kind => $remedy,)+ }
            }
        }
    };
}

alarm_kinds! {
    NoQuorum "no_quorum" Critical, blocks_restart = true:
        "The node sees no leader, or fewer voters than a quorum, so it connects only emergency calls. This \
            alarm cannot be committed, so it is listed but never sent to receivers: alert on it \
            from outside, with the Prometheus rule `HoldlineNoQuorum` or a check of `/readyz`."
        => "Start the members that are down, and check the network between the members.";
    QuorumAtRisk "quorum_at_risk" Critical, blocks_restart = true:
        "Failure tolerance is 0: the cluster loses quorum if one more voter fails. This is \
            always true with one or two voters, except for a node that has always been alone."
        => "Restart or replace the failed member, or add members. Do not restart any other node \
            meanwhile.";
    ReplicasDiverged "replicas_diverged" Critical, blocks_restart = true:
        "A node's replicated state differs from that of the others at the same log index, because of \
            a bug or faulty hardware. The alarm names the node and the tables. It clears when a later \
            check finds that the node agrees with a majority, or when the node is removed."
        => "Stop the node, keep a copy of its data directory, and rebuild it. See [If replicas have \
            diverged](../how-to/replace-a-node.md#if-replicas-have-diverged).";
    CdrsLost "cdrs_lost" Critical, blocks_restart = true:
        "No member has a copy of a range of CDRs. Calls, and all other CDRs, are not affected."
        => "Run `holdline snapshot load-cdrs` with a backup or a quarantined store that has them. If \
            there is none, run `holdline cdr accept-loss`. Either clears the alarm.";
    CdrsUnavailable "cdrs_unavailable" Critical, blocks_restart = true:
        "No live member has a range of CDRs, but a member that is down may have it. Exports, \
            backups and purges wait for that range."
        => "Start that member with its data directory intact. If its data is gone, start it \
            empty or run `holdline member remove --force`: the range is then recorded as lost.";
    TakeoverStalled "takeover_stalled" Critical, blocks_restart = true:
        "A node that is not renewing its lease still owns slots: they have not been taken over."
        => "Undrain a node, or start one that can serve calls.";
    SlotsOrphaned "slots_orphaned" Critical, blocks_restart = true:
        "Some slots are owned by a node that is not a member."
        => "Find the owner with `GET /v1/slots`, and bring that node back.";
    SlotMovesRejected "slot_moves_rejected" Critical, blocks_restart = true:
        "The leader's proposals to move slots are rejected."
        => "Compare `holdline member list` with the owners in `GET /v1/slots`, and check the \
            leader's log.";
    VirtualIpUnavailable "virtual_ip_unavailable" Critical, blocks_restart = true:
        "A node cannot bind one of its virtual IPs, or another host uses the same address."
        => "Find the address in the node's log. Grant the node `CAP_NET_ADMIN`, or remove the \
            address from the other host.";
    MediaRelayFailing "media_relay_failing" Critical, blocks_restart = true:
        "A node's media relay has failed four times in a row, or has been unable to bind some \
            ports for 5 s. The affected calls have no audio."
        => "Find the `media.` events in the node's log, and check that no other process uses \
            `media.ports`. Drain the node meanwhile.";
    MediaOverload "media_overload" Critical, blocks_restart = true:
        "For 5 s, a node's media relay has forwarded 5% of its packets more than 40 ms late, has \
            lost them, or has been too slow to report. Its calls have choppy audio, and new calls \
            that need it get 503."
        => "Raise or remove the node's CPU limit, and stop other processes that use its cores. If \
            it relays too many calls, add cores or nodes.";
    AudioFailing "audio_failing" Warning, blocks_restart = false:
        "A node's audio worker has failed four times in a row or is overloaded, or the node has failed \
            three times in a row to convert text to speech or speech to text, or the mix of a conference \
            has not reached it for 5 s, or less than 80% of it for 8 s. Or a tenant has used up its share \
            of the node's audio workers. Prompts, streams, conferences, recordings, transcripts or \
            transcoded calls are affected."
        => "Find the `audio.`, `conference.` and `media.` events in the node's log. For speech, install \
            `espeak-ng` or check `[speech]` in the node file. For an overload, add cores or nodes. For a \
            mix, check or drain the node that `holdline conference show` names.";
    RecordingStoreFailing "recording_store_failing" Critical, blocks_restart = false:
        "A node cannot write to the store of recordings, or the store is too slow. After 30 s its \
            recordings lose audio, and it accepts no call that must be recorded."
        => "With a directory, free disk space or lower `recording.retention_days`. With \
            `[recording.s3]`, check the server, the bucket and the credentials.";
    MediaPortsExhausted "media_ports_exhausted" Critical, blocks_restart = true:
        "In the last minute, a call was rejected or could not be moved because its address had no free \
            media ports. A tenant that has only used up its share gets the alert `calls_rejected`."
        => "Widen `media.ports` in the node files, or add SIP addresses.";
    ConnectionsExhausted "connections_exhausted" Critical, blocks_restart = false:
        "In the last minute, a node refused a SIP connection because authenticated peers and trunks \
            hold all that it allows."
        => "Raise `sip.connections.max` in the node file and the limit on open files, or add nodes.";
    SourceConnectionsExhausted "source_connections_exhausted" Warning, blocks_restart = false:
        "In the last minute, a node refused a SIP connection because authenticated peers at the same \
            IP address hold all that one address may. It is an advisory, because one customer can \
            cause it."
        => "If many phones share that address, raise `sip.connections.max_per_source` in the node file.";
    OutboundPaused "outbound_paused" Critical, blocks_restart = false:
        "`outbound.paused` is set, as it is after a restore under another cluster name. No call can be \
            connected, and nothing is delivered, not even this alarm."
        => "If this cluster is no rehearsal, remove `[outbound]` with `holdline config edit`.";
    TrunkDown "trunk_down" Critical, blocks_restart = false:
        "A node has marked a trunk as down because OPTIONS pings fail, calls \
            failed, it sent 503 with Retry-After, or the host name does not resolve."
        => "Run `holdline trunk show NAME`, and contact the trunk's operator. The alarm clears \
            when a ping or a call succeeds, or after `holdline trunk disable NAME`.";
    TrunkRegistrationFailed "trunk_registration_failed" Critical, blocks_restart = false:
        "A carrier rejects or ignores the REGISTER of a trunk. The alarm states the response. Once \
            the binding has expired, the carrier delivers no calls."
        => "Run `holdline trunk show NAME`, and check `credentials` and `registration` with the \
            carrier. The cluster retries with backoff, and at once when the trunk is changed.";
    ResourceUnusable "resource_unusable" Critical, blocks_restart = true:
        "A node lacks a file, listener, name server or rate table that a trunk, sink, webhook, alarm \
            receiver or HEP collector needs, and sends nothing to it. Or it cannot load a file of `[stir]`, and \
            uses its earlier copy, or else does not sign or verify calls."
        => "Provide what the alarm names, or change the resource. The node finds a new file within \
            5 s; a change of the node file needs a restart.";
    CustomersFailing "customers_failing" Critical, blocks_restart = false:
        "At least five tenants, and at least half of those that could, have the same kind of alert, \
            so the cause is probably on our side. The subject is that kind."
        => "Run `holdline alert list --kind KIND`, and look for a common cause: the nodes' network, \
            firewall or DNS, or the last change to the configuration.";
    CertificateExpired "certificate_expired" Critical, blocks_restart = true:
        "A certificate for SIP, STIR/SHAKEN, the admin API or traffic between nodes has expired."
        => "Replace the certificate file. The node reloads it without a restart.";
    DiskFull "disk_full" Critical, blocks_restart = true:
        "Disk usage has reached `storage.reject_percent`, so the node admits no new calls."
        => "Enlarge the disk, or run `holdline cdr purge --before DATE`, which frees space at once. \
            It keeps the CDRs that a sink or consumer has not read, unless you add `--force`. A node \
            stops when its disk is completely full.";
    Overload "overload" Critical, blocks_restart = true:
        "A node is overloaded and limits the rate of new calls. Calls above the limit get 503."
        => "Run `holdline protection` to see what is slow and `holdline top tenants` to see \
            where the calls come from, then set a limit.";
    NodeDown "node_down" Warning, blocks_restart = true:
        "A member is not renewing its lease: it has stopped, or cannot reach the leader."
        => "Check the node's log. Start the node if it has stopped, or else check the network.";
    NodeImpaired "node_impaired" Warning, blocks_restart = true:
        "A node is running but cannot serve calls: large packets are lost between it and another \
            node, its disk has stalled, it is not keeping up with the log, or its SIP interface is \
            down. Other nodes take over its slots, and it does not count toward the failure \
            tolerance."
        => "Follow the next step that the alarm states. The node recovers by itself.";
    NodeStalling "node_stalling" Warning, blocks_restart = false:
        "In the last five minutes, a node's process stalled for at least half of its lease (750 ms \
            by default), or was stalled or throttled at least 25% of the time. The alarm clears \
            below 40% of the lease and 15% of the time. It is an advisory."
        => "Remove the CPU limit, and check the host for steal time and swapping. If the stalls \
            cannot be avoided, raise `cluster.raft.lease_ms` on all nodes. See [Watch stalls and CPU \
            throttling](../how-to/monitor.md#watch-stalls-and-cpu-throttling).";
    CdrCopiesLow "cdr_copies_low" Warning, blocks_restart = true:
        "Fewer members than a quorum have a range of CDRs, because the others are new or were \
            rebuilt. This lowers the failure tolerance."
        => "Do not rebuild or remove another node until the CDRs are copied. `holdline status` \
            shows the remaining range.";
    CdrsAwaited "cdrs_awaited" Warning, blocks_restart = false:
        "CDRs from before a restore, or lost ones that are being loaded, are not on most members \
            yet. Calls are not affected. Sinks, consumers and searches that need those CDRs wait."
        => "Run `holdline snapshot load-cdrs` with the last full backup and all later ones. If the \
            CDRs are not wanted, run `holdline cdr accept-loss`.";
    Anomaly "anomaly" Warning, blocks_restart = false:
        "The ASR, NER, PDD or MOS of a trunk or destination is much worse than its baseline. It is an \
            advisory, because one customer who dials busy numbers can cause it."
        => "Run `holdline stats compare`. Route around the trunk, or contact the carrier.";
    BalanceLow "balance_low" Warning, blocks_restart = false:
        "The balance of a tenant plus its credit limit is below its `low_balance`."
        => "Run `holdline tenant top-up NAME AMOUNT` when the customer has paid, or raise its \
            `credit_limit`.";
    BalanceExhausted "balance_exhausted" Warning, blocks_restart = false:
        "A call was rejected or ended because its tenant's balance and credit limit did not cover it."
        => "Run `holdline tenant top-up NAME AMOUNT` when the customer has paid, or raise its \
            `credit_limit`.";
    TenantSuspended "tenant_suspended" Warning, blocks_restart = false:
        "An operator or a fraud rule has suspended the tenant."
        => "Run `holdline tenant show NAME` for the reason, and `holdline tenant resume NAME` to end \
            the suspension.";
    RecordingQuotaReached "recording_quota_reached" Warning, blocks_restart = false:
        "The recordings of a tenant have reached its `quota_gb`, so no further recording is stored."
        => "Delete recordings, shorten the tenant's `retention_days`, or raise its `quota_gb`.";
    RecordingCatalogFull "recording_catalog_full" Warning, blocks_restart = false:
        "The cluster holds more than three quarters of the recordings that it can. Near the limit, it \
            stores no further recording and rejects calls that must be recorded, first for the tenants \
            that have the most."
        => "Shorten `recording.retention_days`, or download and delete recordings. To keep more, send \
            them to a SIPREC recorder with a short `retention_days`.";
    RecordingDeletionFailing "recording_deletion_failing" Warning, blocks_restart = false:
        "The audio of deleted recordings could not be removed from a node or the bucket for 15 minutes. \
            Its keys are destroyed, but it still takes up space."
        => "Start or remove the node that the alarm names, or allow the access key of `[recording.s3]` \
            to list and delete objects.";
    RecordingCopiesLow "recording_copies_low" Warning, blocks_restart = false:
        "Only one member has the audio of some recordings. It is being copied, or no other member \
            could copy it, and the leader tries again every minute."
        => "Free up or add disk space on another member, and check that its `recordings/` is mounted.";
    RecordingsLost "recordings_lost" Warning, blocks_restart = false:
        "No member has the audio of some completed recordings, or all of it. It is an advisory, \
            because the cluster cannot recover from it by itself."
        => "Mount or put back `recordings/` on a node that had them, and restart that node. Otherwise \
            delete the recordings.";
    AddressContested "address_contested" Warning, blocks_restart = false:
        "The host name of a customer's trunk has an address that a carrier or another tenant's trunk had \
            first. That one keeps it, and calls from there are not the newcomer's. Both tenants get the alert."
        => "Correct the DNS record. If the two share a server, give both trunks `sources`, and tell them \
            apart by `tech_prefix` or a password.";
    TenantUnusable "tenant_unusable" Warning, blocks_restart = false:
        "The stored settings of a tenant cannot be loaded, so its trunks, domains and applications are \
            out of service."
        => "The alert's next step has the error. Correct the tenant, or roll back the change to its \
            profile.";
    DailyLimitReached "daily_limit_reached" Warning, blocks_restart = false:
        "A call was rejected or ended because its tenant has reached its `daily_limit`."
        => "Check the tenant's CDRs for fraud, and raise the limit if the calls are genuine. The \
            alert clears when the billing day ends, or when a call is admitted again.";
    TenantOverQuota "tenant_over_quota" Warning, blocks_restart = false:
        "In the last minute, a node rejected or delayed a tenant's work, because the tenant exceeded \
            its `commits_per_second`, or held its share of the node's calls, their memory or its audio \
            workers."
        => "Run `holdline tenant show NAME` and `holdline stats --tenant NAME`. If the traffic is \
            genuine, see [Raise a tenant's quota](../how-to/set-limits.md#raise-a-tenants-quota).";
    CallsRejected "calls_rejected" Warning, blocks_restart = false:
        "In the last five minutes, Holdline rejected at least `alarms.rejected_calls` calls from one \
            inbound trunk, and at least `alarms.rejected_percent` of them. The subject is \
            `TENANT/TRUNK`, or the tenant for calls from carriers to its numbers. The condition ends within two minutes of the last rejection."
        => "Run `holdline stats --tenant NAME` to see the reasons. Raise the limit, add the route or \
            contact the customer.";
    CertificateExpiring "certificate_expiring" Warning, blocks_restart = false:
        "A certificate expires in less than 14 days."
        => "Replace the certificate file. The node reloads it without a restart.";
    CertificateUnreadable "certificate_unreadable" Warning, blocks_restart = true:
        "The files of a trunk's client certificate no longer load. The node uses its copy in \
            memory, so the trunk becomes unusable there at the next restart."
        => "Restore the certificate and key files.";
    DiskSpaceLow "disk_space_low" Warning, blocks_restart = false:
        "Disk usage has reached `storage.warn_percent`."
        => "Enlarge the disk, or shorten the CDR retention. `holdline cdr purge --before DATE` \
            frees space at once.";
    SnapshotPostponed "snapshot_postponed" Warning, blocks_restart = true:
        "A node lacks the disk space for a snapshot, so its Raft log keeps growing."
        => "Free at least the amount of disk space that the alarm states.";
    ClockSkew "clock_skew" Warning, blocks_restart = true:
        "A node's system clock differs from cluster time by more than 1 s. The alarm clears \
            at 0.5 s."
        => "Synchronize the clock with NTP. Calls use cluster time meanwhile.";
    SinkFailing "sink_failing" Warning, blocks_restart = false:
        "CDRs cannot be delivered to a sink. They are kept, and calls are not affected."
        => "Run `holdline sink list` for the current error, and fix the destination or the \
            `[[sink]]`.";
    SinkQuarantine "sink_quarantine" Warning, blocks_restart = false:
        "A sink's destination has rejected CDRs, and the sink has continued without them. They and \
            all later CDRs are not purged."
        => "Run `holdline sink show NAME` for their IDs and the error. Fix the destination and run \
            `holdline sink replay NAME`, or run `holdline sink discard NAME`.";
    SinkLagging "sink_lagging" Warning, blocks_restart = false:
        "A CDR has been waiting for a sink for longer than its `interval_ms` plus `max_lag_s`."
        => "Run `holdline sink list`. If the sink works but is too slow, raise its `batch_size`.";
    WebhookFailing "webhook_failing" Warning, blocks_restart = false:
        "An event has been waiting for a `[[webhook]]` or a tenant's status callback for more than a \
            minute. Calls are not affected."
        => "Run `holdline webhook list` for the last error, and fix the endpoint or the \
            `[[webhook]]`. Events are retried for a day.";
    WebhookDeadLetters "webhook_dead_letters" Warning, blocks_restart = false:
        "A `[[webhook]]`, or a tenant's queue of status callbacks, has events that are no longer retried, because they are a day old or its \
            queue was full. They are kept for seven days."
        => "Fix the endpoint and run `holdline webhook replay NAME`, or run `holdline webhook \
            discard NAME`.";
    WebhookEventsLost "webhook_events_lost" Warning, blocks_restart = false:
        "In the last hour, dead letters of a `[[webhook]]` were removed because they were seven \
            days old or too many."
        => "Fix the endpoint and replay the remaining dead letters. The CDRs have the outcome of \
            the calls that it missed.";
    ConsumerStalled "consumer_stalled" Warning, blocks_restart = false:
        "Expired CDRs are not purged, because a consumer has not committed them."
        => "Restart the consumer's export, or run `holdline cdr consumer remove NAME`.";
    RetentionPending "retention_pending" Warning, blocks_restart = false:
        "A shorter CDR retention will purge existing CDRs when its grace period of 24 hours ends."
        => "Run `holdline cdr retention show`. If the change was a mistake, set the previous \
            period again.";
    RetentionPaused "retention_paused" Warning, blocks_restart = false:
        "The cluster was restored from a backup, so expired CDRs are not purged and keep using \
            disk space."
        => "Check the retention and the export, then run `holdline cdr retention resume`.";
    ReplicationLag "replication_lag" Warning, blocks_restart = true:
        "A member is more than 10,000 log entries behind the leader. The alarm clears at \
            5,000."
        => "Check the member's disk latency (`holdline_log_sync_duration_seconds`) and its \
            network.";
    Flood "flood" Warning, blocks_restart = false:
        "A node drops at least 100 messages per second from banned or rate-limited sources. \
            The alarm clears at 50."
        => "Find the sources with `holdline top sources`. Block them upstream, or add them to \
            the allow list if they are customers.";
    FraudSuspected "fraud_suspected" Warning, blocks_restart = false:
        "The tenant or one of its users has exceeded a threshold of a fraud rule within the rule's \
            window, or is suspended by a fraud rule. The tenant does not see this alert."
        => "Run `holdline fraud status`, and check the CDRs. Change stolen passwords. `holdline \
            tenant resume` or `holdline user resume` ends a suspension and clears the alert.";
    PasswordGuessing "password_guessing" Warning, blocks_restart = false:
        "A user or trunk has used up most of its wrong passwords. At the limit, only its registered \
            devices and known addresses can authenticate."
        => "Run `holdline fraud status` for the accounts and `holdline top sources` for the \
            addresses. Ban those, or fix the device that has an old password.";
    VersionMismatch "version_mismatch" Warning, blocks_restart = false:
        "Members have been running different versions of Holdline for 60 times \
            `alarms.raise_after_ms` (10 minutes by default)."
        => "Finish the rolling upgrade.";
    ConfigMismatch "config_mismatch" Warning, blocks_restart = true:
        "A node has not activated the latest cluster configuration and is using an older version."
        => "Check the node's log for the reason. Upgrade the node, or run `holdline config \
            rollback`.";
    QuorumInOnePop "quorum_in_one_pop" Warning, blocks_restart = false:
        "The cluster spans several PoPs, but would lose quorum if one of them failed."
        => "Add a witness in a third PoP.";
    GossipUnreachable "gossip_unreachable" Warning, blocks_restart = true:
        "A node is up, but its gossip (UDP) does not reach another node."
        => "Allow the UDP port that the alarm names between all nodes, in both directions.";
    RpcUnreachable "rpc_unreachable" Warning, blocks_restart = true:
        "A node is up, but its RPC traffic (TCP) does not reach another node."
        => "Allow the TCP port that the alarm names between all nodes, in both directions.";
    ApplicationFailing "application_failing" Warning, blocks_restart = false:
        "A node's last five requests to an endpoint of an `[[application]]` have failed, so its \
            calls use the fallback or are rejected. If the endpoint is unreachable or responds with \
            5xx, its circuit breaker is open."
        => "Run `holdline call trace` for one of the calls, and fix the application. The alert \
            clears when the endpoint returns verbs to that node, or ten minutes after the last \
            failure.";
    PushFailing "push_failing" Warning, blocks_restart = false:
        "A node's last three push notifications could not be posted to the webhook, so sleeping \
            mobile apps do not ring."
        => "Check the webhook, and the keys in `[push]`. The alarm clears when a notification \
            succeeds, or ten minutes after the last failure.";
    ReceiverFailing "receiver_failing" Warning, blocks_restart = false:
        "Notifications cannot be delivered to a receiver."
        => "Check the receiver's URL and credentials. Pending notifications are sent when it \
            works again.";
}

/// Whose problem a kind of condition is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    /// It raises an alarm.
    Platform,
    /// It raises an alert of one tenant.
    Tenant,
    /// It raises an alert if its trunk, webhook or user belongs to a tenant, and otherwise an alarm.
    Owner,
}

impl AlarmKind {
    /// Returns the kind with this name, or `None` if this version does not know it.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.as_str() == name)
    }

    /// Returns the kinds that an alert can have.
    pub fn of_alerts() -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied().filter(|kind| kind.concern() != Concern::Platform)
    }

    /// Returns whether the alarm only hints at a fault, and so leaves the health unchanged. The fault
    /// itself has an alarm of its own.
    #[must_use]
    pub const fn is_advisory(self) -> bool {
        matches!(
            self,
            Self::NodeStalling
                | Self::Anomaly
                | Self::RecordingsLost
                | Self::SourceConnectionsExhausted
        )
    }

    /// Returns whether the condition raises an alarm, an alert, or either.
    #[must_use]
    pub const fn concern(self) -> Concern {
        match self {
            Self::BalanceLow
            | Self::BalanceExhausted
            | Self::DailyLimitReached
            | Self::TenantSuspended
            | Self::RecordingQuotaReached
            | Self::TenantUnusable
            | Self::AddressContested
            | Self::TenantOverQuota
            | Self::FraudSuspected
            | Self::ApplicationFailing => Concern::Tenant,
            Self::TrunkDown
            | Self::TrunkRegistrationFailed
            | Self::Anomaly
            | Self::CallsRejected
            | Self::PasswordGuessing
            | Self::WebhookFailing
            | Self::WebhookDeadLetters
            | Self::WebhookEventsLost => Concern::Owner,
            _ => Concern::Platform,
        }
    }

    /// Builds an alert about a tenant as a whole. The tenant may read `cause`, but not `next_step`.
    #[must_use]
    pub fn alert(self, tenant: &Name, cause: &str, next_step: &str) -> Finding {
        self.finding(tenant, cause, next_step).of_tenant(Some(tenant))
    }

    /// Builds a finding of this kind. The texts are truncated to the length that apply accepts, and
    /// control characters become spaces.
    #[must_use]
    pub fn finding(self, subject: &str, cause: &str, next_step: &str) -> Finding {
        let key = AlarmKey { tenant: None, kind: self.as_str().to_owned(), subject: line(subject) };
        Finding { key, severity: self.severity(), cause: line(cause), next_step: line(next_step) }
    }

    /// Returns a matcher for alarms of this kind, with the given subject or any subject.
    #[must_use]
    pub fn matcher(self, subject: Option<&str>) -> AlarmMatcher {
        AlarmMatcher { kind: Some(self.as_str().to_owned()), subject: subject.map(line) }
    }
}

fn line(text: &str) -> String {
    let fits = |(at, c): &(usize, char)| at + c.len_utf8() <= AlarmTable::MAX_TEXT_BYTES;
    let chars = text.char_indices().take_while(fits);
    chars.map(|(_, c)| if c.is_control() { ' ' } else { c }).collect()
}
