//! Golden files for every on-disk format, which all future releases must be able to read.
//!
//! A test builds the same content and compares it with the file. Each new format version gets a new
//! file. To create it, run the test once with `RIVERRUN_WRITE_GOLDEN=1`.

use std::path::Path;

/// Asserts that `written` equals the golden file, and returns the file's content.
pub(crate) fn golden(name: &str, written: &[u8]) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name);
    if std::env::var_os("RIVERRUN_WRITE_GOLDEN").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, written).unwrap();
    }
    let golden_bytes = std::fs::read(&path).unwrap();
    assert!(golden_bytes == written, "the encoding differs from {name}");
    golden_bytes
}

/// Returns a golden file in a format that is no longer written.
pub(crate) fn of_earlier_release(name: &str) -> Vec<u8> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    std::fs::read(directory.join(name)).unwrap()
}
