//! The console's static files, which the node's admin port serves.

use broker::http::ConsoleFile;

macro_rules! page {
    ($path:literal, $name:literal, $kind:literal) => {
        ConsoleFile {
            path: $path,
            content_type: concat!("text/", $kind, "; charset=utf-8"),
            content: include_bytes!(concat!("pages/", $name)),
        }
    };
}

pub(crate) const FILES: &[ConsoleFile] = &[
    page!("/", "index.html", "html"),
    page!("/console.css", "console.css", "css"),
    page!("/console.js", "console.js", "javascript"),
    page!("/chart.js", "chart.js", "javascript"),
    page!("/clients.js", "clients.js", "javascript"),
    page!("/common.js", "common.js", "javascript"),
    page!("/incidents.js", "incidents.js", "javascript"),
    page!("/load.js", "load.js", "javascript"),
    page!("/overview.js", "overview.js", "javascript"),
    page!("/percentiles.js", "percentiles.js", "javascript"),
    page!("/permissions.js", "permissions.js", "javascript"),
    page!("/security.js", "security.js", "javascript"),
    page!("/records.js", "records.js", "javascript"),
    page!("/topics.js", "topics.js", "javascript"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_console_is_small_and_loads_no_external_resources() {
        let size: usize = FILES.iter().map(|it| it.content.len()).sum();
        assert!(size < 200_000, "{size}");
        for ConsoleFile { path, content, .. } in FILES {
            let text = std::str::from_utf8(content).unwrap();
            assert!(!text.contains("https://"), "{path}");
        }
    }
}
