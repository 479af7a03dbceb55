//! What is told of logs that a start set aside, because the metadata had lost their partitions.

use std::path::Path;

/// Says how many logs a data directory keeps so, and what to do with them; `None` if there are none.
pub(crate) fn notice(data_dir: &Path) -> Option<String> {
    let directory = data_dir.join(storage::UNKNOWN_LOGS);
    // Where it cannot be read there is nothing that could be told of it.
    let count = std::fs::read_dir(&directory).ok()?.count();
    let place = directory.display();
    let how = storage::UNKNOWN_LOGS_HINT;
    (count > 0).then(|| {
        format!("{count} logs of partitions missing from the metadata are in {place}: {how}")
    })
}
