//! The recent clients and refused logins in `ciqadamq userids show`.

use ciqadamq_api::{RecentClient, RecentLogins, RefusedLogin};

use crate::remote::table::align;
use crate::remote::text::{cell, optional, time};

pub(super) fn text(RecentLogins { clients, refused_logins, unreachable_nodes }: &RecentLogins) -> String {
    let client_head = ["RECENT CLIENT", "USERNAME", "STATE", "SINCE", "LAST DISCONNECT"];
    let refusal_head = ["REFUSED AT", "CLIENT", "USERNAME", "ADDRESS", "COUNT", "REASON"];
    let mut parts = vec![
        section(client_head, clients.iter().map(client_row).collect(), "no recent clients"),
        section(refusal_head, refused_logins.iter().map(refusal_row).collect(), "no refused logins"),
    ];
    parts.extend(unreachable_nodes.iter().map(|node| format!("node {node} did not report all its records")));
    parts.join("\n\n")
}

fn section<const N: usize>(head: [&str; N], rows: Vec<[String; N]>, empty: &str) -> String {
    if rows.is_empty() { empty.into() } else { align([head.map(String::from)].into_iter().chain(rows)).join("\n") }
}

fn client_row(client: &RecentClient) -> [String; 5] {
    let state = if client.online { "online" } else { "offline" };
    [
        cell(&client.clientid),
        cell(&client.username),
        state.into(),
        time(client.since),
        optional(&client.disconnect_code),
    ]
}

fn refusal_row(RefusedLogin { username, login }: &RefusedLogin) -> [String; 6] {
    [
        time(login.at),
        cell(&login.clientid),
        optional(username),
        optional(&login.address),
        cell(login.count),
        cell(&login.reason),
    ]
}
