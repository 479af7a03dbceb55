//! Which process listens on a port: that is the broker, whatever script started it.

use std::fs;
use std::path::Path;

/// The state of a listening socket in /proc/net/tcp.
const LISTENING: &str = "0A";

/// Returns the PID that listens on a local TCP port, or `None` if no process that is visible in
/// `/proc` does.
pub(crate) fn listener(port: u16) -> Option<u32> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
    let sockets: Vec<String> = tables
        .into_iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .flat_map(|table| sockets(&table, port))
        .collect();
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let mut processes = processes.filter_map(|it| it.file_name().to_str()?.parse::<u32>().ok());
    processes.find(|process| holds(*process, &sockets))
}

/// Returns the `/proc/PID/fd` link targets of the sockets that listen on `port`.
fn sockets(table: &str, port: u16) -> Vec<String> {
    let port = format!("{port:04X}");
    let rows = table.lines().skip(1);
    let socket = |row: &str| {
        let mut fields = row.split_whitespace();
        let (_, local_port) = fields.nth(1)?.rsplit_once(':')?;
        let is_listening = fields.nth(1)? == LISTENING;
        let inode = fields.nth(5)?;
        (is_listening && local_port == port).then(|| format!("socket:[{inode}]"))
    };
    rows.filter_map(socket).collect()
}

fn holds(process: u32, sockets: &[String]) -> bool {
    let Ok(descriptors) = fs::read_dir(format!("/proc/{process}/fd")) else {
        return false;
    };
    let targets = descriptors
        .flatten()
        .filter_map(|it| fs::read_link(it.path()).ok());
    targets
        .into_iter()
        .any(|target| sockets.iter().any(|socket| target == Path::new(socket)))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn whoever_listens_is_found() {
        let listening = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listening.local_addr().unwrap().port();
        assert_eq!(listener(port), Some(std::process::id()));
        drop(listening);
        assert_ne!(listener(port), Some(std::process::id()));
    }
}
