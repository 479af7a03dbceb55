//! Metrics of certificates.

use crate::metrics::{Exposition, ShardReport, families};

families! {
    SECURITY_METRICS;

    /// The time at which the first certificate in a store expires, in seconds since the Unix epoch.
    CERTIFICATE_EXPIRY = "riverrun_tls_certificate_expiry_timestamp_seconds", Gauge,
        ["listener", "store"], "is less than 14 days away";
}

pub(crate) fn write_security_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    let mut samples = page.family(&CERTIFICATE_EXPIRY);
    for (listener, store, expiry) in reports.iter().flat_map(|it| &it.expiries) {
        samples.add(&[listener, store], expiry);
    }
}
