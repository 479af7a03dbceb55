//! The `run` and `report` subcommands, and the writing of result files.

use super::files;
use super::stage::{self, Stage};
use crate::args;
use crate::error::Error;
use crate::output::Log;

/// Runs a workload once. If the generator was late, this writes the result and then fails with
/// [`Error::Slipped`].
pub(crate) fn run(options: &args::RunWorkload) -> Result<(), Error> {
    let workload = stage::workload(&options.workload, &options.load)?;
    let mut log = options.hlog.as_deref().map(Log::create).transpose()?;
    let stage = Stage::set(&options.load, &workload)?;
    let result = stage.run(&workload, None, &mut |second| {
        log.as_mut().map_or(Ok(()), |log| log.add(second))
    })?;
    stage.clear()?;
    log.map_or(Ok(()), Log::finish)?;
    files::write(&options.outputs, &result, &result.series)?;
    stage::check(&result)
}
