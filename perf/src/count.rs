//! Counts the instructions of a program with valgrind's callgrind.
//!
//! The count does not depend on the load of the machine. The external inputs that could affect it,
//! namely the environment and the lengths of all paths, are the same in every run.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::builds::Build;
use crate::callgrind::Profile;
use crate::config::Count;
use crate::error::Error;
use crate::folder::Temporary;
use crate::interrupt::Interrupt;
use crate::process::run;
use crate::template::fill;

/// The time limit for a program under valgrind.
const COUNT_MAX: Duration = Duration::from_mins(20);

/// Makes glibc use loops for `memcpy` and `memset`. Callgrind counts `rep movsb` once per byte,
/// although it is no slower than a loop.
const COPIES: &str = "glibc.cpu.x86_rep_movsb_threshold=0x7fffffffffffffff:\
                      glibc.cpu.x86_rep_stosb_threshold=0x7fffffffffffffff";

/// Runs count scenarios.
pub(crate) struct Counter<'a> {
    /// The parent of the temporary directories.
    pub(crate) runs: PathBuf,
    pub(crate) interrupt: &'a Interrupt,
}

impl Counter<'_> {
    /// Runs the scenario once. The inner error is the output of a program that failed.
    pub(crate) fn run(
        &self,
        count: &Count,
        build: &Build,
        number: usize,
    ) -> Result<Result<Profile, String>, Error> {
        let folder = Temporary::new(&self.runs)?;
        let data = folder.path().join("data");
        fs::create_dir(&data).map_err(Error::file(&data))?;
        let profile = folder.path().join("profile");
        let [binary, kept, data_text, out] = [&build.binary, &build.folder, &data, &profile]
            .map(|path| path.to_string_lossy().into_owned());
        let number = number.to_string();
        let values = [
            ("binary", &*binary),
            ("build", &*kept),
            ("data", &*data_text),
            ("run", &*number),
        ];
        let mut command = Command::new("valgrind");
        command
            .args(["--tool=callgrind", "--dump-instr=no"])
            .arg(format!("--callgrind-out-file={out}"))
            .args(count.only.iter().map(|it| format!("--toggle-collect={it}")))
            .arg("--")
            .args(count.run.iter().map(|argument| fill(argument, &values)))
            .current_dir(&data)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", &data)
            .env("GLIBC_TUNABLES", COPIES)
            .env("LC_ALL", "C");
        let finished = run(&mut command, folder.path(), COUNT_MAX, self.interrupt);
        let finished = finished.map_err(|error| match error {
            Error::Start { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                let advice = "counting instructions needs valgrind (Debian: apt install valgrind)";
                Error::Usage(advice.to_owned())
            }
            error => error,
        })?;
        if !finished.status.success() {
            return Ok(Err(without_valgrind(&finished.tail())));
        }
        let text = fs::read(&profile).map_err(Error::file(&profile))?;
        let profile = Profile::parse(&String::from_utf8_lossy(&text), &count.except);
        let profile = profile.filter(|profile| profile.instructions > 0.0);
        Ok(profile.ok_or_else(|| match &count.only {
            Some(only) => format!("nothing was counted: does a function match {only}?"),
            None => "nothing was counted".to_owned(),
        }))
    }
}

/// Removes valgrind's own messages from `text`.
fn without_valgrind(text: &str) -> String {
    let own = text.lines().filter(|line| !line.starts_with("=="));
    own.collect::<Vec<_>>().join("\n")
}
