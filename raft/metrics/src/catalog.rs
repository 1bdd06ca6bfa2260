//! The list of metrics. "Cluster-wide" in a help text means that every node reports the same value.

use metrics::{Key, Label, SharedString};

use crate::{Counter, Gauge, Histogram, Metric, MetricKind, Register, Section, declare_metrics};

/// Commits, syncs and applies: 0.1 ms to 5 s, finest around the targets of 2 ms and 10 ms.
const COMMIT_BUCKETS: &[f64] = &[
    0.0001, 0.0002, 0.0005, 0.001, 0.0015, 0.002, 0.003, 0.005, 0.0075, 0.01, 0.0125, 0.015, 0.02,
    0.025, 0.03, 0.035, 0.04, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0,
];
/// Stalls of the process: finest below the default lease of 1.5 s.
const STALL_BUCKETS: &[f64] = &[0.25, 0.5, 0.75, 1.0, 1.5, 3.0, 10.0];
/// Takeovers: 1 ms to 30 s, finest around the targets of 0.5 s and 1 s.
const TAKEOVER_BUCKETS: &[f64] = &[
    0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.35, 0.5, 0.75, 1.0, 1.5, 2.0, 5.0, 10.0,
    30.0,
];
/// Post-dial delays and requests to applications: 10 ms to 180 s.
const SETUP_BUCKETS: &[f64] =
    &[0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 180.0];

declare_metrics! {
    "Calls" {
        /// Active calls that this node owns.
        calls_active(): Gauge;
        /// Calls that this node admitted, counted when the admission is committed.
        calls_admitted_total(): Counter;
        /// Calls that were answered, counted when the answer is committed.
        calls_answered_total(): Counter;
        /// Calls that ended. `disposition` is the disposition in the CDR. `ended_by` is `caller`,
        /// `callee`, `admin`, `timer` or `switch`.
        calls_ended_total(disposition, ended_by): Counter;
        /// Calls from an inbound trunk (or `users`) whose CDR is flagged. `flag` is `unpriced` (passed
        /// without a price), `ack_missing`, `silent` (ended by the media timeout) or
        /// `answered_after_cancel`.
        calls_flagged_total(trunk, flag): Counter;
        /// Failovers of a call to the next target of its route.
        call_failovers_total(): Counter;
        /// Calls that this node took over from their previous owner.
        calls_recovered_total(): Counter;
        /// Time from gaining a slot until this node serves all calls in that slot.
        call_recovery_duration_seconds(): Histogram(TAKEOVER_BUCKETS);
        /// Legs that this node tried to move away from a lost SIP address. `outcome` is `moved`,
        /// `rejected` (the peer rejected the re-INVITE) or `unreachable` (it did not respond).
        call_relocations_total(trunk, outcome): Counter;
        /// Transfers and forwarded calls that the switch carries out itself. `kind` is `transfer`,
        /// `forward` or `rescue`. `outcome` is `rejected` or `started`, and later `completed` or `failed`
        /// for a transfer or rescue that has started.
        call_transfers_total(kind, outcome): Counter;
        /// Failed steps of programmed calls. `reason` is `application_failed` (no valid document,
        /// even from the fallback URL), `audio_failed` (a sound or a stream has failed),
        /// `not_dialed` (a party has no route, or a limit rejected it)
        /// or `too_many_requests` (too many requests or steps in one script).
        call_script_failures_total(reason): Counter;
        /// Requests to applications. `outcome` is `ok`, `timeout`, `connection_failed`,
        /// `no_allowed_address`, `error_status` or `invalid_document`. For a request that was not
        /// sent, it is `breaker_open`, `overloaded` (too many are in progress) or `unsigned`.
        application_requests_total(outcome): Counter;
        /// Time from a request to an application to its response or failure.
        application_request_duration_seconds(): Histogram(SETUP_BUCKETS);
        /// Calls that were lost in a takeover because their record could not be restored. Any
        /// increase is a bug: please report it.
        calls_lost_total(): Counter;
        /// Proposals for a call that the replicated state machine rejected as invalid. Any increase
        /// is a bug: please report it.
        call_proposals_rejected_total(): Counter;
    }

    "Call statistics" {
        /// Call attempts, counted when the call ends. `dimension` is `trunk`, `trunk_in`, `destination`
        /// or `pop`, and `name` is its value (at most 1,024 per dimension). The trunks of all
        /// customers have the name `customers`. `outcome`
        /// is `answered`, `reached` (not answered, but not a network failure) or `failed`. `status`
        /// is the final SIP status code, or its class for uncommon codes. Cluster-wide.
        stats_attempts_total(dimension, name, outcome, status): Counter;
        /// Calls that Holdline rejected before it dialed anybody, such as for `limited`, `no_route`,
        /// `barred` or `overload`. Each also counts in `holdline_stats_attempts_total`.
        /// Retransmissions and digest challenges do not count. Cluster-wide.
        stats_rejected_calls_total(trunk_in, reason): Counter;
        /// Total duration of answered calls, counted when each call ends. Cluster-wide.
        stats_talk_seconds_total(dimension, name): Counter;
        /// Post-dial delay (PDD), for the dimensions `trunk` and `pop`. Cluster-wide.
        stats_pdd_seconds(dimension, name): Histogram(SETUP_BUCKETS);
    }

    "Trunks" {
        /// 1 for the current state of a carrier on this node, 0 for the other states. `state` is
        /// `up` (receives calls), `recovering` (receives a few calls to test it), `down` (receives
        /// no calls because it is failing), `disabled` (by an operator) or `unusable` (the node
        /// lacks a file or listener for it).
        trunk_state(trunk, state): Gauge;
        /// Times that this node marked the trunk as down. In this and the other counters by `trunk`,
        /// `customers` stands for all trunks that are not carriers.
        trunk_outages_total(trunk): Counter;
        /// Calls to a carrier that are established or being set up. Cluster-wide.
        trunk_active_calls(trunk): Gauge;
        /// Moving average of the time from a request to a carrier's first response.
        trunk_latency_seconds(trunk): Gauge;
        /// OPTIONS pings from this node. `outcome` is `ok` or `failed`.
        trunk_probes_total(trunk, outcome): Counter;
        /// Failed call attempts that count toward the trunk's circuit breaker. `reason` is
        /// `timeout`, `post_dial_delay` (no ringing in time), `unreachable`, `address` (one of the
        /// trunk's addresses failed), `dead` (it stopped responding while it had calls) or `status` (a
        /// failure response).
        trunk_failures_total(trunk, reason): Counter;
        /// Current registrations with the carrier, for a trunk with `register = true`. At 0, the
        /// carrier delivers no calls. Cluster-wide.
        trunk_registrations(trunk): Gauge;
    }

    "SIP messages" {
        /// SIP requests received.
        sip_requests_received_total(method): Counter;
        /// SIP responses received, by request method and status class (`1xx` to `6xx`).
        sip_responses_received_total(method, class): Counter;
        /// SIP responses sent, by request method and status class (`1xx` to `6xx`).
        sip_responses_sent_total(method, class): Counter;
        /// SIP requests that were rejected statelessly. Common values of `reason`: `no_route`,
        /// `unknown_source`, `not_registered`, `limited`, `trunks_down`, `overload`, `no_quorum`,
        /// and `unexpected_source` (an in-dialog request that is not from the leg's peer).
        sip_requests_rejected_total(reason): Counter;
        /// SIP messages that were dropped without a response. Common values of `reason`:
        /// `stray_response` and `stray_ack` (no matching transaction), `unexpected_source` (a
        /// response from an address that the request was not sent to), `no_lease`,
        /// `shard_queue_full`.
        sip_dropped_total(reason): Counter;
        /// Messages that could not be parsed as SIP, by parser error.
        sip_malformed_total(reason): Counter;
        /// SIP messages for which the peer never sent a response or an ACK. `message` is `bye`,
        /// `cancel`, `request` (a relayed in-dialog request), `answer` (a 2xx) or `failure` (a
        /// final failure response).
        sip_timeouts_total(message): Counter;
        /// SIP messages that could not be sent. `reason` is `no_source_address` (no node holds it),
        /// `unknown_from` (it is not bound) or `unreachable`. Over UDP it can also be `buffer_full`,
        /// `too_long` or `other`, and otherwise `no_connection` or the reason why the connection closed.
        sip_send_dropped_total(reason): Counter;
        /// Messages that are queued. `reason` names what they wait for: `shard` (space in a shard's
        /// queue), `turn` (a new INVITE, for the messages of active calls),
        /// `slot` (the lease, or the calls of a slot), `dns` (a lookup), `proposal` (the call's
        /// pending commit), `order` (the commit of an API request that changes a call), `apply`, `device` and `registered` (this node to apply the log),
        /// `tokens` and `limit` (a rate limit), `lease` (the lease, to act on a commit), `address` (a listener
        /// to reopen), `certificate` (a STIR/SHAKEN certificate) or `response` (to a request from a connection).
        sip_queued_messages(reason): Gauge;
        /// Messages that had to wait, with the `reason` of `holdline_sip_queued_messages`.
        sip_waits_total(reason): Counter;
    }

    "Registrar and authentication" {
        /// Registered contacts, including expired ones that have not been removed yet.
        /// Cluster-wide.
        registrar_bindings(): Gauge;
        /// Subscriptions, including those that ended within the last minute. Cluster-wide.
        subscriptions(): Gauge;
        /// Subscriptions that ended. `reason` is `expired` (also after `Expires: 0`), `terminated`
        /// (by the notifier), `rejected` (a peer no longer has it) or `timed_out` (a NOTIFY got no
        /// response).
        subscriptions_ended_total(reason): Counter;
        /// OPTIONS requests that keep the NAT mappings of registered phones open. `message` is
        /// `request` (sent) or `response` (received).
        registrar_keepalives_total(message): Counter;
        /// Push notifications. `reason` is `call` or `refresh`. `outcome` is `sent`, `failed` (by
        /// the webhook) or `dropped` (too many are in progress).
        push_notifications_total(reason, outcome): Counter;
        /// Calls that waited for a mobile app. `outcome` is `registered`, `timeout` or
        /// `push_failed` (the app's last address was tried).
        push_waits_total(outcome): Counter;
        /// Authenticated REGISTER requests. `outcome` is `committed` (bindings changed),
        /// `refreshed` (no commit was needed), `queried`, `retransmitted` or `undecided` (the
        /// outcome of the commit is unknown).
        registrations_total(outcome): Counter;
        /// Digest authentication attempts. `outcome` is `challenged` (no credentials),
        /// `authenticated`, `failed`, `stale` (invalid or expired nonce) or `replayed`.
        sip_authentications_total(outcome): Counter;
        /// Requests whose password was not checked, because their user or trunk has had too many
        /// wrong passwords.
        auth_throttled_total(): Counter;
        /// Checks with the leader that this node's state is current, made before it reports a user
        /// as unknown or unregistered, rejects a password, or sends to a device whose connection
        /// has closed. `outcome` is `ok` or `failed` (no quorum).
        read_barriers_total(outcome): Counter;
    }

    "STIR/SHAKEN" {
        /// Inbound calls that this node verified. `result` is `A`, `B`, `C`, `valid`, `failed` or
        /// `unsigned`.
        stir_verifications_total(trunk, result): Counter;
        /// Signatures that this node was to create. `kind` is the attestation or `div`, and
        /// `outcome` is `signed`, or `no_key` if the call left unsigned.
        stir_signatures_total(kind, outcome): Counter;
        /// Downloads. `kind` is `certificate` or `crl`, and `outcome` is `ok` or `failed`.
        stir_fetches_total(kind, outcome): Counter;
    }

    "Limits" {
        /// Calls, or attempts to one target, that a limit rejected. `reason` is `tokens` (rate
        /// exceeded), `ceiling` (maximum rate exceeded), `calls` (concurrent call limit reached),
        /// `queue` (delay queue full), `balance` or `daily_limit` (spend limit reached),
        /// `suspended` (tenant or user), `disabled` (trunk) or `media_ports` (none free). `status` is the
        /// SIP status code.
        limit_calls_rejected_total(reason, status): Counter;
        /// Calls that exceeded a limit and were admitted and marked instead of rejected.
        limit_calls_marked_total(): Counter;
        /// Out-of-dialog SIP requests other than INVITE, and API requests, that a rate limit
        /// rejected.
        limit_requests_rejected_total(operation, status): Counter;
    }

    "Flood and overload protection" {
        /// Messages that the per-source rate limiter dropped before parsing. `reason` is `banned`,
        /// or the limit that was exceeded: `packets`, `transactions`, `auth_failures`, `exempt`
        /// (in-dialog traffic) or `unknown_sources` (shared by the sources that do not fit in the
        /// table).
        source_limit_dropped_total(reason): Counter;
        /// Emergency calls that exceeded the emergency rate of their source or tenant, and so were
        /// treated like ordinary calls. `stage` is `source_limit`, `overload` or `limits`.
        emergency_calls_throttled_total(stage): Counter;
        /// Active bans.
        bans_active(): Gauge;
        /// 1 while this node is overloaded and limits new calls, otherwise 0.
        overload_active(): Gauge;
        /// CPS that this node admits while it is overloaded. 0 when it is not overloaded.
        overload_cps_limit(): Gauge;
        /// New calls that were rejected with 503 because this node was overloaded.
        overload_calls_rejected_total(): Counter;
        /// The delays by which this node detects overload, each the minimum of the last interval.
        /// `signal` is `queue` (the wait in the most congested queue), `timer` (how late timers
        /// fire) or `commit` (the commit latency).
        overload_delay_seconds(signal): Gauge;
        /// Items that found a bounded queue or table full. `queue` is `sip_` and a `reason` of
        /// `holdline_sip_queued_messages`, or one of the queues that
        /// the monitoring guide lists.
        queue_overflows_total(queue): Counter;
    }

    "SIP transports" {
        /// SIP datagrams received.
        udp_received_total(): Counter;
        /// Incoming datagrams that were dropped. `reason` is `kernel` (the socket's receive buffer
        /// overflowed), `queue_full`, `truncated` or `empty`.
        udp_receive_dropped_total(reason): Counter;
        /// SIP datagrams sent.
        udp_sent_total(): Counter;
        /// Open SIP connections.
        stream_connections(): Gauge;
        /// SIP connections closed. `reason` is `peer`, `broken`, `idle`, `slow` (the peer does not
        /// read), `stalled` (an incomplete message timed out), `handshake`, `unreachable` or
        /// `unbound` (this node released the local address).
        stream_closed_total(reason): Counter;
        /// Connections that were rejected or evicted. `port` is `sip`, `cluster`, `admin` or
        /// `customer_api`. `reason` is `total` or `source` (a connection quota was reached), `accept`
        /// (the system call failed), `timeout` (the peer did not authenticate in time), `evicted` (too
        /// many unauthenticated connections), `origin` (the WebSocket origin is not permitted) or
        /// `no_listener` (this node no longer holds the local address).
        connections_rejected_total(port, reason): Counter;
        /// Reloads of a certificate after its files changed. `outcome` is `ok` or `failed`.
        tls_reloads_total(outcome): Counter;
        /// Expiry of a certificate, as a Unix timestamp. `port` is `sip`, `cluster`, `admin` or
        /// `customer_api`. `trunk` is set for a certificate that is presented to only one trunk.
        tls_certificate_expiry_timestamp_seconds(port, trunk): Gauge;
        /// DNS queries, by record type. `outcome` is `ok`, `no_records`, `failed` or `rejected`
        /// (too many concurrent queries).
        dns_queries_total(kind, outcome): Counter;
    }

    "Media relay" {
        /// Calls whose media this node relays.
        media_sessions(): Gauge;
        /// Packets that the relay has forwarded.
        media_packets_total(): Counter;
        /// Bytes in those packets.
        media_bytes_total(): Counter;
        /// Packets that the relay has dropped, by reason.
        media_packets_dropped_total(reason): Counter;
        /// Packets that the relay has forwarded more than 40 ms after they arrived.
        media_packets_late_total(): Counter;
        /// 1 while the relay is overloaded and new calls that need it get 503, otherwise 0.
        media_overload_active(): Gauge;
        /// Restarts of one of the relay's workers after it exited, hung or could not be started.
        media_relay_restarts_total(): Counter;
        /// The estimated load of this node's audio workers, as a fraction of their capacity.
        audio_load_ratio(): Gauge;
        /// Packets that the audio workers have produced more than 40 ms late.
        audio_packets_late_total(): Counter;
        /// Failures of the switch's own audio. `kind` is `playback`, `stream`, `agent` (a stream's server
        /// died or froze), `mix`, `recording`, `speech`, `transcription` or `worker`.
        audio_failures_total(kind): Counter;
        /// Frames of conference audio that were dropped, because they were late or a queue was full.
        conference_frames_dropped_total(): Counter;
    }

    "Virtual IPs" {
        /// Virtual IPs that this node holds.
        virtual_ips_held(): Gauge;
        /// SIP addresses of members that calls must leave: their node is down or drained, and no
        /// other node within their scope can take them over.
        sip_addresses_lost(): Gauge;
        /// Operations on virtual IPs. `action` is `acquire`, `announce` (to the local network),
        /// `renew` or `release`. `outcome` is `ok` or `failed`.
        virtual_ip_operations_total(action, outcome): Counter;
    }

    "CDRs" {
        /// CDRs written to this node's store.
        cdrs_written_total(): Counter;
        /// CDRs that a background task of this node has processed. `task` is `backfill` (fetched
        /// from other nodes), `index` (added to the search index), `statistics` or `purge` (only on
        /// the leader).
        cdrs_processed_total(task): Counter;
        /// 1 while this node is missing CDRs and fetches them from other nodes, otherwise 0.
        cdr_backfill_active(): Gauge;
        /// The fewest copies that any range of CDRs has on the members that respond to this node.
        cdr_copies(): Gauge;
        /// How long the oldest CDR that a sink does not have yet has been waiting. Cluster-wide.
        sink_lag_seconds(sink): Gauge;
        /// Failed attempts of this node, as leader, to connect or write to a sink.
        sink_failures_total(sink): Counter;
        /// How long the oldest CDR that a consumer has not committed has been waiting. Cluster-wide.
        cdr_consumer_lag_seconds(consumer): Gauge;
    }

    "Webhooks and status callbacks" {
        /// How long the oldest of these events has been waiting. Cluster-wide. In this group, all queues
        /// of tenants share the `name` `(tenants)`.
        webhook_lag_seconds(kind, name): Gauge;
        /// Events that are no longer retried, and can be replayed. Cluster-wide.
        webhook_dead_letters(kind, name): Gauge;
        /// Dead letters that were removed because they were too old or too many. Cluster-wide.
        webhook_events_lost_total(kind, name): Counter;
        /// Attempts of this node, as leader, to deliver an event: `delivered` or `failed`.
        webhook_requests_total(kind, name, outcome): Counter;
    }

    "Slots and leases" {
        /// 1 while this node holds its lease and may serve calls, otherwise 0.
        lease_held(): Gauge;
        /// Requests to acquire or renew this node's lease. `outcome` is `granted`, `rejected`,
        /// `unreachable` or `timeout`.
        lease_requests_total(outcome): Counter;
        /// Times at which this process did not run for 100 ms or more, because it was paused,
        /// throttled or short of CPU.
        process_stall_seconds(): Histogram(STALL_BUCKETS);
        /// Members that have not responded to this node's probes for 1.5 s.
        members_unreachable(): Gauge;
        /// Slots that this node owns.
        slots_owned(): Gauge;
        /// Slots that this node gained. `reason` is `formed`, `failure`, `drain`, `failback` or
        /// `restart`.
        slots_gained_total(reason): Counter;
    }

    "Raft" {
        /// 1 while this node is the Raft leader, otherwise 0.
        raft_is_leader(): Gauge;
        /// Leader changes that this node observed.
        raft_leader_changes_total(): Counter;
        /// Time from submitting a command on this node until its result is available.
        commit_duration_seconds(): Histogram(COMMIT_BUCKETS);
        /// Commands that timed out with an unknown outcome.
        proposals_undecided_total(): Counter;
        /// Commands that were not applied because they reached the leader more than 10 s late, or
        /// came from a node that far behind the log.
        proposals_expired_total(): Counter;
        /// Batches of commands that this follower tried to commit without the leader's reply.
        /// `outcome` is `applied`, or `late` if it had to propose the batch again.
        early_commits_total(outcome): Counter;
        /// Time to apply one batch of log entries.
        apply_duration_seconds(): Histogram(COMMIT_BUCKETS);
        /// Commands applied.
        applied_commands_total(): Counter;
    }

    "Cluster" {
        /// Version of the cluster configuration that is active on this node. 0 before the first
        /// version.
        config_version(): Gauge;
        /// Offset of the system clock from cluster time, positive if the system clock is ahead. If
        /// it exceeds one second, check NTP.
        clock_offset_seconds(): Gauge;
        /// Cluster keys that this node accepts: normally 1, and 2 during a key rotation. A rotation
        /// does not finish while a member is down.
        cluster_keys(): Gauge;
        /// Join requests that this node handled as leader. `outcome` is `accepted`, or the reason
        /// for the rejection.
        join_requests_total(outcome): Counter;
        /// Connections between nodes that were rejected. `reason` is `certificate` (the TLS
        /// handshake failed), `no_identity` (the certificate names no node), `cluster` (it belongs
        /// to another cluster) or `removed` (the node was removed).
        peer_connections_rejected_total(reason): Counter;
        /// Messages from other nodes that were rejected. `service` is `raft` or `forward`. `reason`
        /// names the mismatch, for example `secret`, `format`, `cluster` (another cluster ID) or
        /// `identity` (the sender differs from its certificate).
        rpc_rejected_total(service, reason): Counter;
        /// SIP messages forwarded to other nodes.
        forward_sent_total(): Counter;
        /// SIP messages dropped while forwarding. `reason` is `unknown_node`, `queue_full`,
        /// `inbox_full`, `stale` or `hops`.
        forward_dropped_total(reason): Counter;
        /// Gossip messages dropped. The `reason` `foreign` means that the sender uses another
        /// cluster's key or ID.
        gossip_dropped_total(reason): Counter;
    }

    "Storage" {
        /// Used share of the file system that holds the data directory, from 0 to 1.
        disk_used_ratio(): Gauge;
        /// 1 while this node admits no new calls because its disk is nearly full, otherwise 0.
        disk_protection_active(): Gauge;
        /// Time to write and sync one batch to the Raft log.
        log_sync_duration_seconds(): Histogram(COMMIT_BUCKETS);
        /// Bytes written to storage, before compaction. `store` is `log` (the Raft log) or `state`
        /// (the state machine's tables).
        storage_written_bytes_total(store): Counter;
        /// Storage faults. `kind` is `log_write` (a write to the Raft log failed),
        /// `damaged_snapshot`, `corrupt_store` (found and quarantined at startup) or `rollback` (the
        /// store is older than it was, for example after restoring a VM snapshot).
        storage_errors_total(kind): Counter;
    }

    "Numbers and rate decks" {
        /// Entries in the number table. A range counts as one.
        number_entries(): Gauge;
        /// Prefixes in the active rate decks.
        deck_prefixes(): Gauge;
    }

    "Alarms" {
        /// The cluster's health, as `holdline status` shows it: 0 is green, 1 is yellow and 2 is
        /// red. A node that cannot reach the leader reports 2. Updated every two seconds.
        health_status(): Gauge;
        /// How many more nodes can fail, as `holdline status` shows it.
        failure_tolerance(): Gauge;
        /// The time since a replica check last found the state of all members equal, or since the
        /// cluster was formed. 0 on a single node. Cluster-wide.
        replica_agreement_age_seconds(): Gauge;
        /// Active alarms that are not silenced. Cluster-wide.
        alarms_active(kind, severity): Gauge;
        /// Open alerts of customers, including silenced ones. Cluster-wide.
        alerts_open(kind): Gauge;
        /// Alarms and alerts that the leader cannot raise because their maximum number is
        /// reached. Reported by the leader.
        alarms_suppressed(): Gauge;
        /// Notifications that this node sent to a receiver. `outcome` is `delivered`, `failed`
        /// (will be retried) or `abandoned`.
        alarm_notifications_total(receiver, outcome): Counter;
        /// Alarm events that have not been delivered to a receiver yet. Cluster-wide.
        alarm_events_pending(): Gauge;
        /// Events of alarms and alerts that left the history before they were delivered.
        /// Cluster-wide.
        alarm_events_dropped_total(): Counter;
    }

    "Admin API and console" {
        /// API requests, by HTTP status class, such as `2xx`.
        admin_requests_total(class): Counter;
        /// API requests that were rejected before they were processed. `reason` is `token`, `role`,
        /// `http` (TLS is required), `cross_origin`, `content_type`, `handshake`, `body_timeout`,
        /// `tenant_rate` (the tenant's request rate), the pool whose quota was reached, or `console_`
        /// and a class of console requests that was at capacity.
        admin_requests_rejected_total(reason): Counter;
        /// Units in use of each pool that the clients of the admin port share. `pool` is
        /// `connections`, `requests`, `queries`, `exports`, `downloads`, `streams`, `backups`,
        /// `console_streams` or `console_turns`.
        admin_pool_used(pool): Gauge;
        /// Audit events that were removed before their retention period ended because their chain
        /// was full. Intents and failed requests are not counted as `change`. Cluster-wide.
        audit_events_evicted_total(kind): Counter;
        /// Console pages rendered, by request class.
        console_renders_total(lane): Counter;
    }

    "Traces and log export" {
        /// Size of the SIP trace files on disk.
        trace_disk_bytes(): Gauge;
        /// Trace entries that were dropped. `reason` is the limit that was reached (`queue`,
        /// `memory`, `length` or `disk`), `unknown_source` for requests from unknown sources, or
        /// `overload` for calls that an overloaded node rejected.
        trace_dropped_total(reason): Counter;
        /// SIP messages that were not sent to a HEP collector because it was slow or unreachable.
        hep_dropped_total(collector): Counter;
        /// Log records that were dropped. `reason` is `rate_limit` (of the event `call.failed`) or
        /// `otlp` (not delivered to the OTLP collector).
        logs_dropped_total(reason): Counter;
    }
}
