//! SASL mechanisms of the riverrun log broker, without I/O.
