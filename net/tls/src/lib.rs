//! TLS for the riverrun log broker and its clients.
