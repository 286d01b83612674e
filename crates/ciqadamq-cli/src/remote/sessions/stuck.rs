//! `ciqadamq sessions stuck`

use std::collections::BTreeSet;

use ciqadamq_api::StuckDeviceList;
use serde_json::Value;

use crate::remote::Failure;
use crate::remote::api::{Api, encode, read};
use crate::remote::table::align;
use crate::remote::text::{cell, optional, time};

pub(super) async fn run(api: &Api, userid: Option<&str>) -> Result<(String, Value), Failure> {
    let query = userid.map(|userid| format!("?userid={}", encode(userid))).unwrap_or_default();
    let json = api.get(&format!("/api/v1/stuck-devices{query}")).await?;
    Ok((list_text(&read(&json)?), json))
}

fn list_text(StuckDeviceList { devices, has_more, unreachable_nodes }: &StuckDeviceList) -> String {
    let head = ["CLIENTID", "USERID", "SINCE", "KIND", "CAUSE"].map(String::from);
    let rows = devices.iter().map(|device| {
        [cell(&device.clientid), optional(&device.userid), time(device.since), cell(&device.kind), cell(&device.cause)]
    });
    let mut lines =
        if devices.is_empty() { vec!["no stuck devices".into()] } else { align([head].into_iter().chain(rows)) };
    if *has_more {
        lines.push("more devices are stuck; use --userid to find those of one person".into());
    }
    let missing = |node| format!("node {node} did not report its devices; it may be down");
    lines.extend(unreachable_nodes.iter().map(missing));
    let remedies: BTreeSet<_> = devices.iter().map(|device| (&device.kind, &device.remedy)).collect();
    lines.extend(remedies.into_iter().map(|(kind, remedy)| format!("\n{}: {}", cell(kind), cell(remedy))));
    lines.join("\n")
}
