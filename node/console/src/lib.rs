//! The console: web pages over the admin API.
