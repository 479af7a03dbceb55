//! Dispatches `riverrun group`, and implements `list` and `delete`.

use client::blocking::{Admin, Cluster};
use serde_json::json;
use types::ErrorCode;

use super::args::{Group, GroupAction};
use super::lag::lag;
use super::state::{GroupStatus, no_such_group};
use super::{description, reset};
use crate::connect::{connect, refusal_code};
use crate::failure::Failure;
use crate::output::{Report, line};
use crate::table::{Align, Table, or_dash};

pub(crate) fn run(command: &Group) -> Result<(), Failure> {
    let mut cluster = connect(&command.common.bootstrap)?;
    let report = match &command.action {
        GroupAction::List => list(&mut cluster)?,
        GroupAction::Describe { name } => description::describe(&mut cluster, name)?,
        GroupAction::Lag { name } => lag(cluster, name)?,
        GroupAction::Reset(args) => reset::reset(&mut cluster, args)?,
        GroupAction::Delete { name } => delete(&mut cluster, name)?,
    };
    Ok(report.print(command.common.output)?)
}

fn list(cluster: &mut Cluster) -> Result<Report, Failure> {
    let groups = Admin::new(cluster).list_groups()?;
    let mut table = Table::new([
        ("group", Align::Left),
        ("state", Align::Left),
        ("type", Align::Left),
        ("protocol", Align::Left),
    ]);
    let mut rows = Vec::new();
    for group in &groups {
        // Older brokers leave some of these fields empty.
        let non_empty = |text: &String| Some(text).filter(|text| !text.is_empty()).cloned();
        let (state, kind) = (non_empty(&group.state), non_empty(&group.group_type));
        let protocol = non_empty(&group.protocol_type);
        rows.push(json!({
            "group": group.id,
            "state": state,
            "type": kind,
            "protocol_type": protocol,
        }));
        table.row([
            group.id.clone(),
            or_dash(state),
            or_dash(kind),
            or_dash(protocol),
        ]);
    }
    let if_empty = "no groups; join one: riverrun consume TOPIC --group NAME";
    Ok(Report::list(&table, rows, if_empty))
}

fn delete(cluster: &mut Cluster, name: &str) -> Result<Report, Failure> {
    if let Err(error) = Admin::new(cluster).delete_group(name) {
        match refusal_code(&error) {
            Some(ErrorCode::GroupIdNotFound) => return Err(no_such_group(name)),
            Some(ErrorCode::NonEmptyGroup) => GroupStatus::of(cluster, name)?.check_idle(name)?,
            _ => {}
        }
        return Err(error.into());
    }
    Ok(Report {
        text: line(&format!("deleted {name}")),
        json: json!({ "group": name }),
    })
}
