//! Traces of calls: what each node saw and decided.
