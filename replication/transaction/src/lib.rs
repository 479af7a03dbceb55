//! The transaction coordinator of the riverrun log broker, without I/O.
