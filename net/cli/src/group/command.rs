//! Dispatches `riverrun group`, and implements `list` and `delete`.

use client::blocking::{Admin, Cluster};
use serde_json::json;
use types::ErrorCode;

use super::args::{Group, GroupAction};
use super::lag::lag;
use super::position::Anomalies;
use super::state::{GroupStatus, no_such_group};
use super::totals::{GroupLag, group_lags};
use super::{description, reset};
use crate::connect::{connect, refusal_code};
use crate::failure::Failure;
use crate::output::{Report, for_each, line};
use crate::permissions::Permissions;
use crate::table::{Align, Table, or_dash};

pub(crate) fn run(command: &Group) -> Result<(), Failure> {
    let mut cluster = connect(&command.common.bootstrap)?;
    let format = command.common.output;
    match &command.action {
        GroupAction::List => Ok(list(&mut cluster)?.print(format)?),
        GroupAction::Describe { names } => for_each(names, format, |name| {
            description::describe(&mut cluster, name)
        }),
        GroupAction::Lag { names } => {
            // Each report hands its connections to a consumer.
            let mut first = Some(cluster);
            for_each(names, format, |name| match first.take() {
                Some(cluster) => lag(cluster, name),
                None => lag(connect(&command.common.bootstrap)?, name),
            })
        }
        GroupAction::Reset(args) => Ok(reset::reset(&mut cluster, args)?.print(format)?),
        GroupAction::Delete { names } => for_each(names, format, |name| delete(&mut cluster, name)),
    }
}

fn list(cluster: &mut Cluster) -> Result<Report, Failure> {
    let groups = Admin::new(cluster).list_groups()?;
    // The list is of use without the lag.
    let lags = group_lags(cluster, &groups, Permissions::ALL).unwrap_or_default();
    let mut table = Table::new([
        ("group", Align::Left),
        ("state", Align::Left),
        ("type", Align::Left),
        ("protocol", Align::Left),
        ("lag", Align::Right),
        ("lost", Align::Right),
        ("beyond end", Align::Right),
    ]);
    let mut rows = Vec::new();
    for group in &groups {
        // Older brokers leave some of these fields empty.
        let non_empty = |text: &String| Some(text).filter(|text| !text.is_empty()).cloned();
        let (state, kind) = (non_empty(&group.state), non_empty(&group.group_type));
        let protocol = non_empty(&group.protocol_type);
        let lag = lags.get(group.id.as_str()).and_then(GroupLag::total);
        let anomalies = lags.get(group.id.as_str()).map(GroupLag::anomalies);
        let mut row = json!({
            "group": group.id,
            "state": state,
            "type": kind,
            "protocol_type": protocol,
            "lag": lag,
        });
        Anomalies::add_to(anomalies, &mut row);
        rows.push(row);
        table.row([
            group.id.clone(),
            or_dash(state),
            or_dash(kind),
            or_dash(protocol),
            or_dash(lag),
            or_dash(anomalies.map(|it| it.lost)),
            or_dash(anomalies.map(|it| it.beyond_end)),
        ]);
    }
    let if_empty = "no groups; join one: riverrun consume TOPIC --group NAME";
    Ok(Report::list(&table.without_empty(&[5, 6]), rows, if_empty))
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
