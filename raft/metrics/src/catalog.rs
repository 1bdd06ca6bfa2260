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
/// Call setup: 10 ms to 180 s.
const SETUP_BUCKETS: &[f64] =
    &[0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 180.0];
/// Batch sizes: powers of two.
const COUNT_BUCKETS: &[f64] =
    &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0, 2048.0, 4096.0];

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
        /// without a price), `ack_missing` or `answered_after_cancel`.
        calls_flagged_total(trunk, flag): Counter;
        /// Failovers of a call to the next target of its route.
        call_failovers_total(): Counter;
        /// Time from the admission of a call until it is answered, including ringing.
        call_setup_duration_seconds(): Histogram(SETUP_BUCKETS);
        /// Calls that this node took over from their previous owner.
        calls_recovered_total(): Counter;
        /// Time from gaining a slot until this node serves all calls in that slot.
        call_recovery_duration_seconds(): Histogram(TAKEOVER_BUCKETS);
        /// Legs that this node tried to move away from a lost SIP address. `outcome` is `moved`,
        /// `rejected` (the peer rejected the re-INVITE) or `unreachable` (it did not respond).
        call_relocations_total(trunk, outcome): Counter;
        /// Transfers and forwarded calls that the switch carries out itself. `kind` is `transfer`
        /// or `forward`. `outcome` is `rejected` or `started`, and later `completed` or `failed` for
        /// a transfer that has started.
        call_transfers_total(kind, outcome): Counter;
        /// Failed steps of programmed calls. `reason` is `application_failed` (no valid document,
        /// even from the fallback URL), `not_dialed` (a party has no route, or a limit rejected it)
        /// or `too_many_requests`.
        call_script_failures_total(reason): Counter;
        /// Calls that were lost in a takeover because their record could not be restored. Any
        /// increase is a bug: please report it.
        calls_lost_total(): Counter;
        /// Proposals for a call that were retried because their outcome was unknown.
        call_proposals_undecided_total(): Counter;
        /// Proposals for a call that the replicated state machine rejected as invalid. Any increase
        /// is a bug: please report it.
        call_proposals_rejected_total(): Counter;
        /// Failed calls that were not logged because the `call.failed` event is rate limited.
        call_failure_logs_suppressed_total(): Counter;
    }

    "Call statistics" {
        /// Call attempts, counted when the call ends. `dimension` is `trunk`, `trunk_in`, `tenant`,
        /// `destination` or `pop`, and `name` is its value (at most 1,024 per dimension). `outcome`
        /// is `answered`, `reached` (not answered, but not a network failure) or `failed`. `status`
        /// is the final SIP status code, or its class for uncommon codes. Cluster-wide.
        stats_attempts_total(dimension, name, outcome, status): Counter;
        /// Calls that Holdline rejected before it dialed anybody, such as for `limited`, `no_route`,
        /// `barred` or `overload`. Each also counts in `holdline_stats_attempts_total`.
        /// Retransmissions and digest challenges do not count. Cluster-wide.
        stats_rejected_calls_total(tenant, trunk_in, reason): Counter;
        /// Answered calls that the caller or the callee hung up. Cluster-wide.
        stats_completed_calls_total(dimension, name): Counter;
        /// Total duration of answered calls, counted when each call ends. Cluster-wide.
        stats_talk_seconds_total(dimension, name): Counter;
        /// Post-dial delay (PDD), for the dimensions `trunk` and `pop`. Cluster-wide.
        stats_pdd_seconds(dimension, name): Histogram(SETUP_BUCKETS);
        /// Trunks and destinations whose ASR, NER, PDD or MOS is much worse than its baseline.
        stats_anomalies(): Gauge;
        /// 1 while the statistics on this node are incomplete because it is still reading CDRs,
        /// otherwise 0.
        stats_catching_up(): Gauge;
        /// CDRs that this node has added to its statistics.
        stats_cdrs_processed_total(): Counter;
    }

    "Trunks" {
        /// 1 for the current state of the trunk on this node, 0 for the other states. `state` is
        /// `up` (receives calls), `recovering` (receives a few calls to test it), `down` (receives
        /// no calls because it is failing), `disabled` (by an operator) or `unusable` (the node
        /// lacks a file or listener for it).
        trunk_state(trunk, state): Gauge;
        /// 1 for the current result of the OPTIONS pings from this node, 0 for the other results.
        /// `reachability` is `reachable` (responds, or is not pinged), `suspect` (missed a ping,
        /// still receives calls) or `unreachable` (receives no calls).
        trunk_reachability(trunk, reachability): Gauge;
        /// Times that this node marked the trunk as down.
        trunk_outages_total(trunk): Counter;
        /// Calls to the trunk that are established or being set up. Cluster-wide.
        trunk_active_calls(trunk): Gauge;
        /// Moving average of the time from a request to the trunk's first response.
        trunk_latency_seconds(trunk): Gauge;
        /// Addresses that the trunk's host name resolves to. At 0, the trunk receives no calls.
        /// Absent for trunks that are configured by IP address.
        trunk_resolved_addresses(trunk): Gauge;
        /// OPTIONS pings from this node. `outcome` is `ok` or `failed`.
        trunk_probes_total(trunk, outcome): Counter;
        /// Failed call attempts that count toward the trunk's circuit breaker. `reason` is
        /// `timeout`, `post_dial_delay` (no ringing in time), `unreachable`, `address` (one of the
        /// trunk's addresses failed) or `status` (a failure response).
        trunk_failures_total(trunk, reason): Counter;
        /// Current registrations with the carrier, for a trunk with `register = true`. At 0, the
        /// carrier delivers no calls. Cluster-wide.
        trunk_registrations(trunk): Gauge;
        /// Attempts of this node to register with the carrier. `outcome` is `registered`, `failed`
        /// or `unregistered`.
        trunk_registration_attempts_total(trunk, outcome): Counter;
        /// Call outcomes that trunk health tracking missed because its queue was full.
        trunk_events_dropped_total(): Counter;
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
        /// NAT keepalive datagrams received.
        sip_keepalives_total(): Counter;
        /// SIP messages for which the peer never sent a response or an ACK. `message` is `bye`,
        /// `cancel`, `request` (a relayed in-dialog request), `answer` (a 2xx) or `failure` (a
        /// final failure response).
        sip_timeouts_total(message): Counter;
        /// SIP messages that were not sent because no node held their source address.
        sip_no_source_address_total(): Counter;
        /// Messages received over a connection that were delivered to the call's owner again
        /// because no response or ACK had been sent.
        sip_requests_redelivered_total(): Counter;
        /// Messages that are queued. `reason` names what they wait for: `shard` (space in a shard's
        /// queue), `turn` (a new INVITE, for the messages of active calls),
        /// `slot` (the lease, or the calls of a slot), `dns` (a lookup), `proposal` (the call's
        /// pending commit), `order` (the commit of an API request that changes a call), `apply`, `device` and `registered` (this node to apply the log),
        /// `tokens` and `limit` (a rate limit), `lease` (the lease, to act on a commit), `address` (a listener
        /// to reopen), `certificate` (a STIR/SHAKEN certificate) or `response` (to a request from a connection).
        sip_queued_messages(reason): Gauge;
        /// Messages that had to wait, with the `reason` of `holdline_sip_queued_messages`. `outcome`
        /// is `queued` or `queue_full`.
        sip_waits_total(reason, outcome): Counter;
    }

    "Registrar and authentication" {
        /// Configured SIP users. Cluster-wide.
        registrar_users(): Gauge;
        /// Registered contacts, including expired ones that have not been removed yet.
        /// Cluster-wide.
        registrar_bindings(): Gauge;
        /// Subscriptions, including those that ended within the last minute. Cluster-wide.
        subscriptions(): Gauge;
        /// Subscriptions that became active.
        subscriptions_started_total(): Counter;
        /// Subscriptions that ended. `reason` is `expired` (also after `Expires: 0`), `terminated`
        /// (by the notifier), `rejected` (a peer no longer has it) or `timed_out` (a NOTIFY got no
        /// response).
        subscriptions_ended_total(reason): Counter;
        /// OPTIONS requests that keep the NAT mappings of registered phones open. `message` is
        /// `request` (sent) or `response` (received).
        registrar_keepalives_total(message): Counter;
        /// Requests to applications. `outcome` is `ok`, `timeout`, `connection_failed`,
        /// `no_allowed_address`, `error_status` or `invalid_document`. For a request that was not
        /// sent, it is `breaker_open`, `overloaded` (too many are in progress) or `unsigned`.
        application_requests_total(outcome): Counter;
        /// Time from a request to an application to its response or failure.
        application_request_duration_seconds(): Histogram(SETUP_BUCKETS);
        /// API requests that this node passed to a call's owner. `operation` is `create`, `order` or
        /// `hang_up`. `outcome` is `accepted`, `rejected` or `undecided`.
        call_api_requests_total(operation, outcome): Counter;
        /// Times that such a request was repeated because the owner was unreachable, had no lease or
        /// had a full queue.
        call_api_retries_total(): Counter;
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
        /// SIP requests with invalid credentials.
        auth_failures_total(): Counter;
        /// Requests whose password was not checked, because their user or trunk has had too many
        /// wrong passwords.
        auth_throttled_total(): Counter;
        /// The suspended tenants and users of the cluster. `kind` is `tenant` or `user`.
        suspensions(kind): Gauge;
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
        /// `suspended` (tenant or user) or `disabled` (trunk). `status` is the SIP status code.
        limit_calls_rejected_total(reason, status): Counter;
        /// Calls that exceeded a limit and were admitted and marked instead of rejected.
        limit_calls_marked_total(): Counter;
        /// Out-of-dialog SIP requests other than INVITE, and API requests, that a rate limit
        /// rejected.
        limit_requests_rejected_total(operation, status): Counter;
        /// Rate limit tokens that this node leased from the cluster for requests other than INVITE.
        limit_tokens_leased_total(): Counter;
        /// Leased tokens that this node used.
        limit_tokens_spent_total(): Counter;
        /// Leased tokens that this node returned unused.
        limit_tokens_returned_total(): Counter;
        /// Leased tokens that this node has neither used nor returned.
        limit_tokens_held(): Gauge;
    }

    "Spend limits" {
        /// A tenant's top-ups minus its charges, in its currency. All nodes report the same value,
        /// here and in the following metrics, so aggregate them with `max`.
        tenant_balance(tenant): Gauge;
        /// What a tenant's calls can still reserve, or `+Inf` if it has no spend limit.
        tenant_available(tenant): Gauge;
        /// What a tenant's active calls have reserved.
        tenant_reserved(tenant): Gauge;
        /// The price of a tenant's calls that ended since midnight UTC.
        tenant_spent_today(tenant): Gauge;
        /// All that a tenant was billed beyond its spend limits, such as talk time during outages.
        tenant_overrun(tenant): Gauge;
        /// Answered calls that were ended because their tenant reached a spend limit.
        tenant_calls_exhausted_total(tenant): Counter;
    }

    "Flood and overload protection" {
        /// Messages that the per-source rate limiter dropped before parsing. `reason` is `banned`,
        /// or the limit that was exceeded: `packets`, `transactions`, `auth_failures`, `exempt`
        /// (in-dialog traffic) or `unknown_sources` (shared by the sources that do not fit in the
        /// table).
        source_limit_dropped_total(reason): Counter;
        /// Messages from a banned or rate-limited source that were accepted because they belong to
        /// an active call or an emergency call.
        source_limit_exempted_total(): Counter;
        /// Emergency calls that exceeded the emergency rate of their source or tenant, and so were
        /// treated like ordinary calls. `stage` is `source_limit`, `overload` or `limits`.
        emergency_calls_throttled_total(stage): Counter;
        /// Active bans.
        bans_active(): Gauge;
        /// Bans that this node created. `reason` is `operator`, or the per-source limit that was
        /// exceeded.
        bans_created_total(reason): Counter;
        /// Bans that were not created, stored or shared with other nodes. `reason` is `rejected`,
        /// `unreadable`, `not_shared` or `queue_full`.
        bans_dropped_total(reason): Counter;
        /// Share of this node's traffic, from 0 to 1, that belongs to the busiest source, tenant,
        /// caller or destination.
        top_talker_ratio(dimension): Gauge;
        /// 1 while this node is overloaded and limits new calls, otherwise 0.
        overload_active(): Gauge;
        /// CPS that this node admits while it is overloaded. 0 when it is not overloaded.
        overload_cps_limit(): Gauge;
        /// New calls that were rejected with 503 because this node was overloaded.
        overload_calls_rejected_total(): Counter;
        /// Minimum time that a message waited in the most congested queue during the last interval.
        overload_queue_delay_seconds(): Gauge;
        /// Minimum time by which a timer fired late during the last interval.
        overload_timer_lag_seconds(): Gauge;
        /// Minimum commit latency during the last interval.
        overload_commit_delay_seconds(): Gauge;
    }

    "UDP" {
        /// Open SIP UDP sockets.
        udp_sockets(): Gauge;
        /// SIP datagrams received.
        udp_received_total(): Counter;
        /// Bytes of SIP datagrams received.
        udp_received_bytes_total(): Counter;
        /// Incoming datagrams that were dropped. `reason` is `kernel` (the socket's receive buffer
        /// overflowed), `queue_full`, `truncated` or `empty`.
        udp_receive_dropped_total(reason): Counter;
        /// Errors while reading from a SIP UDP socket.
        udp_receive_errors_total(): Counter;
        /// SIP datagrams sent.
        udp_sent_total(): Counter;
        /// Bytes of SIP datagrams sent.
        udp_sent_bytes_total(): Counter;
        /// Outgoing datagrams that were not sent. `reason` is `unknown_from` (the source address is
        /// not bound), `buffer_full`, `too_long`, `unreachable` or `other`.
        udp_send_dropped_total(reason): Counter;
        /// Sent datagrams that caused an ICMP "destination unreachable" error.
        udp_icmp_errors_total(): Counter;
    }

    "TCP, TLS and WebSocket" {
        /// Open SIP connections.
        stream_connections(): Gauge;
        /// SIP connections opened. `direction` is `inbound` or `outbound`.
        stream_opened_total(transport, direction): Counter;
        /// SIP connections closed. `reason` is `peer`, `broken`, `idle`, `slow` (the peer does not
        /// read), `stalled` (an incomplete message timed out), `handshake`, `unreachable` or
        /// `unbound` (this node released the local address).
        stream_closed_total(reason): Counter;
        /// SIP connections that were not allowed. `reason` is `origin` (the WebSocket origin is not
        /// permitted) or `no_listener` (this node no longer holds the local address).
        stream_rejected_total(reason): Counter;
        /// SIP messages received over connections.
        stream_received_total(): Counter;
        /// Bytes of SIP messages received over connections.
        stream_received_bytes_total(): Counter;
        /// SIP messages sent over connections.
        stream_sent_total(): Counter;
        /// Bytes of SIP messages sent over connections.
        stream_sent_bytes_total(): Counter;
        /// SIP messages that could not be sent over a connection.
        stream_send_dropped_total(reason): Counter;
        /// Keepalive pings that this node responded to on connections.
        stream_keepalives_total(): Counter;
        /// Inbound connections that were rejected or evicted. `port` is `sip`, `cluster`, `admin`
        /// or `customer_api`. `reason` is `total` or `source` (a connection quota was reached),
        /// `accept` (the system call failed), `timeout` (the peer did not authenticate in time) or
        /// `evicted` (too many unauthenticated connections).
        connections_rejected_total(port, reason): Counter;
        /// Failed TLS handshakes on outbound SIP connections, for example because the peer's
        /// certificate is invalid.
        tls_handshake_failures_total(): Counter;
        /// Reloads of a certificate after its files changed. `outcome` is `ok` or `failed`.
        tls_reloads_total(outcome): Counter;
        /// Expiry of a certificate, as a Unix timestamp. `port` is `sip`, `cluster`, `admin` or
        /// `customer_api`. `trunk` is set for a certificate that is presented to only one trunk.
        tls_certificate_expiry_timestamp_seconds(port, trunk): Gauge;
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
        /// Media sockets that the relay cannot bind yet.
        media_sockets_unbound(): Gauge;
        /// Times that a call found no free media ports in its slot.
        media_ports_exhausted_total(): Counter;
        /// Restarts of the relay after it exited, hung or could not be started.
        media_relay_restarts_total(): Counter;
        /// Reports of the relay, such as latched addresses and quality. `outcome` is `committed`,
        /// `failed` (no quorum; addresses and keys are retried) or `queue_full`.
        media_reports_total(outcome): Counter;
    }

    "Virtual IPs" {
        /// Virtual IPs that this node holds.
        virtual_ips_held(): Gauge;
        /// SIP addresses of members that calls must leave: their node is down or drained, and no
        /// other node within their scope can take them over.
        sip_addresses_lost(): Gauge;
        /// Operations on virtual IPs. `action` is `acquire`, `renew` or `release`. `outcome` is
        /// `ok` or `failed`.
        virtual_ip_operations_total(action, outcome): Counter;
        /// Announcements of a virtual IP to the local network. `outcome` is `ok` or `failed`.
        virtual_ip_announcements_total(outcome): Counter;
        /// Failed attempts to bind a socket to a virtual IP.
        virtual_ip_bind_failures_total(): Counter;
    }

    "DNS" {
        /// DNS queries, by record type. `outcome` is `ok`, `no_records`, `failed` or `rejected`
        /// (too many concurrent queries).
        dns_queries_total(kind, outcome): Counter;
        /// Entries in the DNS cache.
        dns_cache_entries(): Gauge;
    }

    "CDRs" {
        /// CDRs written to this node's store.
        cdrs_written_total(): Counter;
        /// CDRs added to this node's search index.
        cdrs_indexed_total(): Counter;
        /// CDRs that this node sent in exports.
        cdrs_exported_total(): Counter;
        /// CDRs that this node, as leader, proposed to purge.
        cdrs_purged_total(): Counter;
        /// CDRs that this node was missing and fetched from other nodes.
        cdrs_fetched_total(): Counter;
        /// 1 while this node is missing CDRs and fetches them from other nodes, otherwise 0.
        cdr_backfill_active(): Gauge;
        /// The fewest copies that any range of CDRs has on the members that respond to this node.
        cdr_copies(): Gauge;
        /// Lost ranges of CDRs whose loss has not been accepted with `holdline cdr accept-loss`.
        cdr_lost_ranges(): Gauge;
        /// How long the oldest CDR that a sink does not have yet has been waiting. Cluster-wide.
        sink_lag_seconds(sink): Gauge;
        /// CDRs that this node, as leader, wrote to a sink, including repeats.
        sink_records_total(sink): Counter;
        /// Failed attempts of this node, as leader, to connect or write to a sink.
        sink_failures_total(sink): Counter;
        /// How long the oldest CDR that a consumer has not committed has been waiting. Cluster-wide.
        cdr_consumer_lag_seconds(consumer): Gauge;
    }

    "Webhooks and status callbacks" {
        /// Events that wait for delivery. `kind` is `webhook`, or `callbacks` with the tenant as `name`. Cluster-wide.
        webhook_pending_events(kind, name): Gauge;
        /// How long the oldest of these events has been waiting. Cluster-wide.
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
        /// 1 while this node is running but cannot serve calls, otherwise 0. `/readyz` states the
        /// reason.
        node_impaired(): Gauge;
        /// 1 while this node has no lease and reaches no leader with a quorum. It then rejects new
        /// calls with 503 at the addresses that no other node can take.
        node_cut_off(): Gauge;
        /// Members that have not responded to this node's probes for 1.5 s.
        members_unreachable(): Gauge;
        /// Slots that this node owns.
        slots_owned(): Gauge;
        /// Slots that this node gained. `reason` is `formed`, `failure`, `drain`, `failback` or
        /// `restart`.
        slots_gained_total(reason): Counter;
        /// Liveness probes that this node, as leader, sent to nodes that stopped renewing their
        /// lease. `outcome` is `ok` or `failed`.
        leader_probes_total(outcome): Counter;
        /// Proposals of this node, as leader, that were rejected because the cluster state had
        /// changed in the meantime.
        leader_proposals_rejected_total(): Counter;
    }

    "Raft" {
        /// 1 while this node is the Raft leader, otherwise 0.
        raft_is_leader(): Gauge;
        /// Leader changes that this node observed.
        raft_leader_changes_total(): Counter;
        /// Leadership transfers to the remote node that submits most commands. `outcome` is `moved`
        /// or `failed`.
        raft_leader_relocations_total(outcome): Counter;
        /// Appends that were sent to a non-quorum follower without the usual delay because a quorum
        /// follower was slow or down.
        raft_appends_expedited_total(): Counter;
        /// Time from submitting a command on this node until its result is available.
        commit_duration_seconds(): Histogram(COMMIT_BUCKETS);
        /// Commands per Raft log entry.
        proposal_batch_commands(): Histogram(COUNT_BUCKETS);
        /// Commands that were rejected because the proposal queue was full.
        proposal_queue_full_total(): Counter;
        /// Commands that timed out with an unknown outcome.
        proposals_undecided_total(): Counter;
        /// Commands that were not applied because they reached the leader more than 10 s late, or
        /// came from a node that far behind the log.
        proposals_expired_total(): Counter;
        /// Commands that were proposed again because their outcome was unknown.
        proposal_retries_total(): Counter;
        /// Batches of commands that this node forwarded to the leader.
        proposal_forwards_total(outcome): Counter;
        /// Batches from other nodes that this node, as leader, rejected because it was at capacity.
        proposal_forwards_rejected_total(): Counter;
        /// Command results that were delayed because the submitter's queue was full.
        proposal_reply_waits_total(): Counter;
        /// Command results that were dropped because the submitter had stopped.
        proposal_replies_dropped_total(): Counter;
        /// Time to apply one batch of log entries.
        apply_duration_seconds(): Histogram(COMMIT_BUCKETS);
        /// Raft log entries applied.
        applied_entries_total(): Counter;
        /// Commands applied.
        applied_commands_total(): Counter;
    }

    "Cluster" {
        /// Version of the cluster configuration that is active on this node. 0 before the first
        /// version.
        config_version(): Gauge;
        /// Requirements of the cluster configuration that this node does not meet, such as a missing
        /// certificate file. Each makes a trunk, alarm receiver or HEP collector unusable here.
        config_problems(): Gauge;
        /// Version of the storage and wire format that is active on this node.
        format_version(): Gauge;
        /// Offset of the system clock from cluster time, positive if the system clock is ahead. If
        /// it exceeds one second, check NTP.
        clock_offset_seconds(): Gauge;
        /// Cluster keys that this node accepts: normally 1, and 2 during a key rotation. A rotation
        /// does not finish while a member is down.
        cluster_keys(): Gauge;
        /// Join requests that this node handled as leader. `outcome` is `accepted`, or the reason
        /// for the rejection.
        join_requests_total(outcome): Counter;
        /// Membership changes that this node handled as leader. `outcome` is `ok` or `rejected`.
        membership_changes_total(outcome): Counter;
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
        /// SIP messages that other nodes forwarded to this node.
        forward_received_total(): Counter;
        /// SIP messages that this node relayed between two nodes that cannot reach each other.
        forward_relayed_total(): Counter;
        /// SIP messages dropped while forwarding. `reason` is `unknown_node`, `queue_full`,
        /// `inbox_full`, `stale` or `hops`.
        forward_dropped_total(reason): Counter;
        /// Forwarding streams to other nodes. `outcome` is `opened` or `broken`.
        forward_streams_total(outcome): Counter;
        /// Gossip datagrams sent.
        gossip_sent_total(): Counter;
        /// Gossip datagrams received and decrypted.
        gossip_received_total(): Counter;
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
        /// Raft log entries per sync.
        log_batch_entries(): Histogram(COUNT_BUCKETS);
        /// Write requests per sync of the Raft log.
        log_batch_writes(): Histogram(COUNT_BUCKETS);
        /// Bytes written to the Raft log.
        log_written_bytes_total(): Counter;
        /// Writes that waited because the Raft log's queue was full.
        log_queue_full_total(): Counter;
        /// Failed writes to the Raft log. If this increases, check the disk.
        log_write_failures_total(): Counter;
        /// Bytes written to the state machine's tables.
        state_written_bytes_total(): Counter;
        /// Snapshots that were skipped because they are damaged.
        snapshots_damaged_total(): Counter;
        /// Snapshots that were postponed for lack of disk space. The Raft log grows until a
        /// snapshot succeeds.
        snapshots_postponed_total(): Counter;
        /// 1 if the data directory contains a quarantined, damaged store, otherwise 0.
        storage_quarantined(): Gauge;
        /// Startups at which this node detected that its store had been rolled back, for example by
        /// restoring a VM snapshot.
        storage_rollbacks_total(): Counter;
    }

    "Numbers" {
        /// Entries in the number table. A range counts as one.
        number_entries(): Gauge;
        /// Changes to the number table that were rejected as invalid, such as a file with a bad row.
        number_changes_rejected_total(): Counter;
    }

    "Rate decks" {
        /// Prefixes in the active rate decks.
        deck_prefixes(): Gauge;
        /// Memory used by the active rate decks.
        deck_memory_bytes(): Gauge;
        /// Rate deck files that were rejected on import.
        deck_imports_rejected_total(): Counter;
    }

    "Alarms" {
        /// The cluster's health, as `holdline status` shows it: 0 is green, 1 is yellow and 2 is
        /// red. A node that cannot reach the leader reports 2. Updated every two seconds.
        health_status(): Gauge;
        /// How many more nodes can fail, as `holdline status` shows it.
        failure_tolerance(): Gauge;
        /// Active alarms that are not silenced. Cluster-wide.
        alarms_active(kind, severity): Gauge;
        /// Alarms that the leader cannot raise because the maximum number of active alarms is
        /// reached. Reported by the leader.
        alarms_suppressed(): Gauge;
        /// Notifications that this node sent to a receiver. `outcome` is `delivered`, `failed`
        /// (will be retried) or `abandoned`.
        alarm_notifications_total(receiver, outcome): Counter;
        /// Alarm events that have not been delivered to a receiver yet. Cluster-wide.
        alarm_events_pending(): Gauge;
        /// Alarm events that were removed from the history before they were delivered.
        /// Cluster-wide.
        alarm_events_dropped_total(): Counter;
    }

    "Admin API and console" {
        /// API requests, by HTTP status class, such as `2xx`.
        admin_requests_total(class): Counter;
        /// API requests that failed with a 5xx status.
        admin_errors_total(status): Counter;
        /// API requests that were rejected before they were processed. `reason` is `token`, `role`,
        /// `http` (TLS is required), `cross_origin`, `content_type`, `handshake`, `body_timeout`,
        /// `tenant_rate` (the tenant's request rate), or the pool whose quota was reached:
        /// `connections`, `requests`, `exports` or `backups`.
        admin_requests_rejected_total(reason): Counter;
        /// Units in use of each pool that the clients of the admin port share.
        admin_pool_used(pool): Gauge;
        /// Connections that were closed because their token was revoked or had expired.
        admin_connections_revoked_total(): Counter;
        /// API requests with an `Idempotency-Key`. `outcome` is `replayed`, `in_use` (the first
        /// request is still running), `reused` (for a different request) or `not_stored` (the
        /// response was not stored).
        admin_idempotency_total(outcome): Counter;
        /// Events that this node has sent to streams. `admin_pool_used{pool="streams"}` counts the
        /// streams.
        events_streamed_total(): Counter;
        /// Times that a stream was told of missing events, because its position had left the ring.
        event_stream_gaps_total(): Counter;
        /// Bytes of backups streamed.
        backup_bytes_total(): Counter;
        /// Audit events on this node that are not committed yet.
        audit_events_pending(): Gauge;
        /// Audit events that could not be spooled. A read or change that cannot be audited is
        /// rejected.
        audit_events_dropped_total(kind): Counter;
        /// Audit events that were removed before their retention period ended because their chain
        /// was full. Intents and failed requests are not counted as `change`. Cluster-wide.
        audit_events_evicted_total(kind): Counter;
        /// Console pages that are receiving live updates.
        console_streams(): Gauge;
        /// Console pages rendered, by request class.
        console_renders_total(lane): Counter;
        /// Console requests that were rejected because their request class was at capacity.
        console_requests_rejected_total(lane): Counter;
    }

    "Traces and log export" {
        /// Size of the SIP trace files on disk.
        trace_disk_bytes(): Gauge;
        /// Trace entries that were dropped. `reason` is the limit that was reached (`queue`,
        /// `memory`, `length` or `disk`), `unknown_source` for requests from unknown sources, or
        /// `overload` for calls that an overloaded node rejected.
        trace_dropped_total(reason): Counter;
        /// SIP messages sent to a HEP collector.
        hep_sent_total(collector): Counter;
        /// SIP messages that were not sent to a HEP collector because it was slow or unreachable.
        hep_dropped_total(collector): Counter;
        /// Log records that were not delivered to the OTLP collector.
        otlp_dropped_total(): Counter;
    }
}
