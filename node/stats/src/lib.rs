//! Figures of calls (RFC 6076), from call detail records. PURE.
