//! The command line against recorded responses of older nodes, and against those of a newer one.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::{fs, thread};

use ciqadamq_tests::command;
use ciqadamq_tests::fixtures::Release::{V2_0, V2_1, V2_2, V2_3, V2_4, V2_5, V2_6, V2_7};
use ciqadamq_tests::fixtures::{RESPONSES, Release};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The first release that can serve a command, the command, its exit code and a part of its text.
const COMMANDS: &[(Release, &str, i32, &str)] = &[
    (V2_0, "cluster status", 0, "users: node 0 leads"),
    (V2_0, "users list", 0, "ua-token"),
    (V2_0, "users export", 0, "ua-token"),
    (V2_0, "sessions list", 0, "worker"),
    (V2_0, "acl check ua-token publish chat/ub/m", 1, "refused: "),
    (V2_1, "sessions show phone", 0, "subscribe chat/ub/m: not authorized"),
    (V2_1, "sessions kick phone", 0, "discarded 1 message and 1 subscription"),
    (V2_1, "publish news/ub hello", 0, "no subscription matches"),
    (V2_1, "trace --client phone", 0, "time limit reached"),
    (V2_2, "sessions messages phone --payloads", 0, "hello"),
    (V2_2, "sessions purge phone", 0, "discarded 1 message"),
    (V2_2, "sessions groups", 0, "workers"),
    (V2_2, "queues list", 0, "inbox"),
    (V2_2, "queues show inbox", 0, "classic"),
    (V2_2, "queues delete inbox", 0, "discarded 1 message"),
    (V2_2, "presence ua", 0, "false"),
    (V2_3, "store status", 0, "workers/chatsync"),
    (V2_3, "delayed list", 0, "chat/ua/later"),
    (V2_5, "queues show --group workers/chatsync", 0, "worker of root"),
    (V2_5, "status", 1, "See: ciqadamq"),
    (V2_6, "userids show ub", 0, "ub"),
    (V2_6, "userids bans", 0, "ub"),
    (V2_6, "userids logout ua", 0, "logged out ua"),
    (V2_6, "userids ban ua", 0, "banned ua"),
    (V2_6, "groups list", 0, "workers"),
    (V2_6, "groups declare workers/chatsync --max-messages 100", 0, "at most 100 messages"),
    (V2_6, "groups delete workers/chatsync", 0, "discarded 1 message"),
    (V2_7, "groups declare jobs/tasks --work", 0, "work queue"),
    (V2_7, "groups failing jobs/tasks --payloads", 0, "hello"),
    (V2_7, "groups failing jobs/tasks --retry", 0, "retrying 1 message"),
    (V2_7, "groups failing jobs/tasks --delete --id 1", 0, "deleted 1 message"),
    (V2_7, "userids clear-logout ua", 0, "ua is not logged out now"),
];

const LOGOUT_REMARK: &str =
    "A password or a new token logs in again. To refuse all logins, run `ciqadamq userids ban`.\n";

/// The releases before this one have no recording. Theirs is this one's without the [`ADDED`] fields.
const FIRST_RECORDED: Release = V2_5;
const LAST_RECORDED: Release = Release::ALL[Release::ALL.len() - 1];

/// The release that added a field to an existing response, the request, and the field's path.
const ADDED: &[(Release, &str, &str)] = &[
    (V2_1, "POST /api/v1/acl/check", "also_decided_by"),
    (V2_1, "GET /api/v1/cluster", "nodes/*/rafts/*/bytes"),
    (V2_2, "POST /api/v1/acl/check", "permitted"),
    (V2_2, "GET /api/v1/cluster", "nodes/*/rafts/*/cluster_version"),
    (V2_2, "GET /api/v1/cluster", "nodes/*/rafts/*/upgrade_waits_for"),
    (V2_2, "GET /api/v1/sessions", "sessions/*/expires_at"),
    (V2_2, "GET /api/v1/sessions", "sessions/*/keep_alive_secs"),
    (V2_2, "GET /api/v1/sessions", "sessions/*/session_expiry_secs"),
    (V2_2, "GET /api/v1/sessions/phone", "session/expires_at"),
    (V2_2, "GET /api/v1/sessions/phone", "session/keep_alive_secs"),
    (V2_2, "GET /api/v1/sessions/phone", "session/session_expiry_secs"),
    (V2_2, "GET /api/v1/sessions/phone", "last_disconnect/code"),
    (V2_2, "GET /api/v1/sessions/phone", "permitted"),
    (V2_3, "GET /api/v1/sessions/phone/messages", "messages/*/in_flight"),
    (V2_3, "GET /api/v1/queues/inbox", "queue/dead_letter_exchange"),
    (V2_3, "GET /api/v1/queues/inbox", "queue/dead_letter_key"),
    (V2_3, "GET /api/v1/queues/inbox", "other_bindings"),
    (V2_4, "GET /api/v1/store", "accounts"),
    (V2_4, "GET /api/v1/store", "account_bytes_max"),
    (V2_4, "GET /api/v1/store", "input_messages_max"),
    (V2_4, "GET /api/v1/store", "input_bytes_max"),
    (V2_5, "GET /api/v1/queues/inbox", "queue/policy"),
    (V2_5, "GET /api/v1/queues/inbox", "queue/operator_policy"),
    (V2_5, "GET /api/v1/queues/inbox", "details"),
    (V2_5, "POST /api/v1/publish", "no_session"),
];

/// The objects whose keys are data, so that a new release cannot add a field to them.
const MAPS: [&str; 6] = ["arguments", "conditions", "dropped", "presence", "rafts", "reasons"];
/// The fields that hold one of several words.
const WORDS: [&str; 8] = ["action", "code", "destination_kind", "encoding", "holder", "overflow", "role", "syntax"];

/// The bodies by method and path.
type Responses = BTreeMap<String, Value>;

#[test]
fn the_command_line_reads_every_older_release() {
    for release in Release::ALL {
        let node = Node::serve(responses_of(release));
        for (_, args, code, part) in COMMANDS.iter().filter(|(since, ..)| *since <= release) {
            let text = node.run(args, *code);
            assert!(text.contains(part), "{release:?}, {args}: {text}");
        }
    }
}

#[test]
fn unknown_fields_change_no_text_and_stay_in_the_json() {
    let mut responses = responses_of(LAST_RECORDED);
    let known = Node::serve(responses.clone());
    for response in responses.values_mut() {
        visit_objects(response, "", &|object| object["novel"] = json!({"level": [1]}));
    }
    let newer = Node::serve(responses);
    for (_, args, code, _) in COMMANDS {
        assert_eq!(newer.run(args, *code), known.run(args, *code));
        let json = newer.run(&format!("{args} --json"), *code);
        // A kick prints a report of its own.
        assert!(json.contains("novel") || args.contains("kick"), "{args}: {json}");
    }
}

#[test]
fn unknown_words_are_accepted() {
    let mut responses = responses_of(LAST_RECORDED);
    for response in responses.values_mut() {
        visit_objects(response, "", &|object| {
            let words = object.as_object_mut().unwrap().iter_mut();
            // A trace needs its last line.
            let words =
                words.filter(|(key, word)| WORDS.contains(&key.as_str()) || (*key == "kind" && **word != "ended"));
            words.for_each(|(_, word)| *word = json!("novel"));
        });
    }
    let newer = Node::serve(responses);
    let texts: BTreeMap<_, _> = COMMANDS.iter().map(|(_, args, code, _)| (*args, newer.run(args, *code))).collect();
    assert!(texts["sessions messages phone --payloads"].contains("(novel) hello"));
    assert!(texts["status"].starts_with("novel: "));
}

fn responses_of(release: Release) -> Responses {
    let recording = fs::read(release.max(FIRST_RECORDED).path(RESPONSES)).unwrap();
    let mut responses: Responses = serde_json::from_slice(&recording).unwrap();
    for (_, request, field) in ADDED.iter().filter(|(since, ..)| *since > release) {
        assert!(remove(responses.get_mut(*request).unwrap(), field) > 0, "{request} has no {field}");
    }
    responses
}

/// Removes the fields at a path, in which `*` stands for every entry, and returns their number.
fn remove(value: &mut Value, path: &str) -> usize {
    match (path.split_once('/'), value) {
        (None, Value::Object(fields)) => fields.remove(path).is_some().into(),
        (Some(("*", rest)), Value::Object(entries)) => entries.values_mut().map(|entry| remove(entry, rest)).sum(),
        (Some(("*", rest)), Value::Array(items)) => items.iter_mut().map(|item| remove(item, rest)).sum(),
        (Some((key, rest)), value) => remove(&mut value[key], rest),
        (None, _) => 0,
    }
}

/// Changes every object that has fields. `key` is the one under which `value` stands.
fn visit_objects(value: &mut Value, key: &str, change: &impl Fn(&mut Value)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| visit_objects(item, "", change)),
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(key, field)| visit_objects(field, key, change));
            if !MAPS.contains(&key) {
                change(value);
            }
        }
        _ => {}
    }
}

/// An HTTP server that gives recorded responses until the process ends.
struct Node {
    addr: SocketAddr,
    dir: TempDir,
}

impl Node {
    fn serve(responses: Responses) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let node = Self { addr: listener.local_addr().unwrap(), dir: TempDir::new().unwrap() };
        fs::write(node.dir.path().join("token"), "any-token").unwrap();
        thread::spawn(move || listener.incoming().try_for_each(|stream| respond(&stream?, &responses)));
        node
    }

    /// Runs the command line against it, and returns the standard output.
    #[track_caller]
    fn run(&self, args: &str, code: i32) -> String {
        let api = ["--api", &format!("http://{}", self.addr), "--token-file", "token"];
        let output = command(self.dir.path()).args(args.split(' ')).args(api).output().unwrap();
        let remarks = if args.starts_with("userids logout") { LOGOUT_REMARK } else { "" };
        assert!(output.status.code() == Some(code) && output.stderr == remarks.as_bytes(), "{args}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

fn respond(mut stream: &TcpStream, responses: &Responses) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
    let request = head[0].trim_end_matches(" HTTP/1.1").split('?').next().unwrap();
    let (status, body) = match responses.get(request) {
        None => ("404 Not Found", json!({"error": "not recorded"}).to_string()),
        Some(Value::Null) => ("200 OK", String::new()),
        Some(Value::Array(lines)) => ("200 OK", lines.iter().map(|line| format!("{line}\n")).collect()),
        Some(body) => ("200 OK", body.to_string()),
    };
    write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}
