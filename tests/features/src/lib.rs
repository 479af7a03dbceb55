//! This crate has no code. Its manifest fixes the features of all test builds.
