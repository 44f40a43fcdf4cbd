//! The statistics that the server collects about its process. No request depends on them.

/// A snapshot of the process's resource use and client connections.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessStats {
    /// The process id.
    pub pid: u32,
    /// Seconds since its start.
    pub uptime_s: u64,
    /// CPU time in user mode, in microseconds.
    pub rusage_user_us: u64,
    /// CPU time in the kernel, in microseconds.
    pub rusage_system_us: u64,
    /// The wall clock, in unix seconds.
    pub unix_s: u64,
    /// Worker threads.
    pub threads: u16,
    /// Open client connections.
    pub curr_connections: u64,
    /// The limit for open client connections.
    pub max_connections: u64,
    /// The connections that were accepted since the start.
    pub total_connections: u64,
    /// The connections that were refused because too many were open.
    pub rejected_connections: u64,
    /// The part of `rejected_connections` that was refused because too many came from one address.
    pub rejected_by_address: u64,
    /// Clients closed because they were idle.
    pub idle_kicks: u64,
    /// Logins tried.
    pub auth_cmds: u64,
    /// Logins that failed.
    pub auth_errors: u64,
    /// Logins that had to wait.
    pub logins_delayed: u64,
    /// Requests refused at a rate limit.
    pub requests_limited: u64,
    /// Commands refused because their users may not send them.
    pub commands_denied: u64,
    /// Whether all listeners for clients can accept: they cannot while the system lacks files or memory for a
    /// connection.
    pub accepting: bool,
    /// How often a listener could not accept.
    pub listen_disabled_num: u64,
    /// How long listeners could not accept, in microseconds.
    pub listen_disabled_us: u64,
    /// Bytes read from clients.
    pub bytes_read: u64,
    /// Bytes written to clients.
    pub bytes_written: u64,
    /// Clients closed because they sent nothing for too long within a large data block.
    pub slow_senders_closed: u64,
    /// Clients closed because they did not read their replies.
    pub slow_readers_closed: u64,
    /// The memory of replies that clients have not read yet.
    pub unsent_reply_bytes: u64,
    /// Bytes kept of requests that clients have not finished.
    pub unfinished_request_bytes: u64,
    /// Bytes of large values that are being received.
    pub large_bytes_in: u64,
    /// Bytes of large values that are being sent.
    pub large_bytes_out: u64,
    /// Large values reported as misses because the send limit was reached.
    pub large_reads_missed: u64,
    /// Links to peers that were closed because too many bytes waited for them.
    pub links_given_up: u64,
    /// Bytes of messages received from other nodes.
    pub peer_bytes_read: u64,
    /// The part of them that came from other zones.
    pub cross_zone_bytes_read: u64,
    /// Seconds of overload in which the control group's CPU limit has throttled the process.
    pub overload_cpu_limit_s: u64,
    /// Seconds of overload in which all workers were busy, and there were cores for more.
    pub overload_threads_s: u64,
    /// The other seconds of overload.
    pub overload_nodes_s: u64,
    /// The bytes that the volume of the snapshot lacks for the items.
    pub snapshot_missing_bytes: u64,
    /// TLS handshakes that failed.
    pub tls_handshake_errors: u64,
    /// Clients closed for an error of TLS after their handshakes.
    pub tls_protocol_errors: u64,
    /// Seconds since the certificate in use was read.
    pub certificate_age_s: u64,
}
