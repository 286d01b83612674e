//! The command line against recorded responses of the last release, and against those of a newer one.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::{fs, thread};

use ciqadamq_tests::command;
use ciqadamq_tests::fixtures::{RESPONSES, Release};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A command, its exit code and a part of its text.
const COMMANDS: &[(&str, i32, &str)] = &[
    ("cluster status", 0, "users: node 0 leads"),
    ("users list", 0, "ua-token"),
    ("users export", 0, "ua-token"),
    ("sessions list", 0, "worker"),
    ("acl check ua-token publish chat/ub/m", 1, "refused: "),
    ("sessions show phone", 0, "subscribe chat/ub/m: not authorized"),
    ("sessions kick phone", 0, "discarded 1 message and 1 subscription"),
    ("publish news/ub hello", 0, "no subscription matches"),
    ("trace --client phone", 0, "time limit reached"),
    ("sessions messages phone --payloads", 0, "hello"),
    ("sessions purge phone", 0, "discarded 1 message"),
    ("sessions groups", 0, "workers"),
    ("queues list", 0, "inbox"),
    ("queues show inbox", 0, "classic"),
    ("queues delete inbox", 0, "discarded 1 message"),
    ("presence ua", 0, "false"),
    ("store status", 0, "workers/chatsync"),
    ("delayed list", 0, "chat/ua/later"),
    ("queues show --group workers/chatsync", 0, "worker of root"),
    ("status", 1, "See: ciqadamq"),
    ("userids show ub", 0, "ub"),
    ("userids bans", 0, "ub"),
    ("userids logout ua", 0, "logged out ua"),
    ("userids ban ua", 0, "banned ua"),
    ("groups list", 0, "workers"),
    ("groups declare workers/chatsync --max-messages 100", 0, "at most 100 messages"),
    ("groups delete workers/chatsync", 0, "discarded 1 message"),
    ("groups declare jobs/tasks --work", 0, "work queue"),
    ("groups failing jobs/tasks --payloads", 0, "hello"),
    ("groups failing jobs/tasks --retry", 0, "retrying 1 message"),
    ("groups failing jobs/tasks --delete --id 1", 0, "deleted 1 message"),
    ("userids clear-logout ua", 0, "ua is not logged out now"),
    ("groups lanes jobs/updates --sender uc", 0, "uc"),
    ("groups lanes jobs/updates --resume", 0, "resumed 0 lanes"),
    ("groups lanes jobs/updates --delete --sender uc", 0, "deleted 1 message"),
    ("sessions stuck", 0, "looping"),
];

/// The starts of the commands that write to the standard error, and their texts there.
const REMARKS: [(&str, &str); 2] = [
    ("userids logout", "A password or a new token logs in again. To refuse all logins, run `ciqadamq userids ban`.\n"),
    ("groups lanes jobs/updates --delete", "warning: this deletes all messages of the lane, also the good ones\n"),
];

/// The objects whose keys are data, so that a new release cannot add a field to them.
const MAPS: [&str; 6] = ["arguments", "conditions", "dropped", "presence", "rafts", "reasons"];
/// The fields that hold one of several words.
const WORDS: [&str; 8] = ["action", "code", "destination_kind", "encoding", "holder", "overflow", "role", "syntax"];

/// The bodies by method and path.
type Responses = BTreeMap<String, Value>;

#[test]
fn the_command_line_reads_the_last_release() {
    let node = Node::serve(released_responses());
    for (args, code, part) in COMMANDS {
        let text = node.run(args, *code);
        assert!(text.contains(part), "{args}: {text}");
    }
}

#[test]
fn unknown_fields_change_no_text_and_stay_in_the_json() {
    let mut responses = released_responses();
    let known = Node::serve(responses.clone());
    for response in responses.values_mut() {
        visit_objects(response, "", &|object| object["novel"] = json!({"level": [1]}));
    }
    let newer = Node::serve(responses);
    for (args, code, _) in COMMANDS {
        assert_eq!(newer.run(args, *code), known.run(args, *code));
        let json = newer.run(&format!("{args} --json"), *code);
        // A kick prints a report of its own.
        assert!(json.contains("novel") || args.contains("kick"), "{args}: {json}");
    }
}

#[test]
fn unknown_words_are_accepted() {
    let mut responses = released_responses();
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
    let texts: BTreeMap<_, _> = COMMANDS.iter().map(|(args, code, _)| (*args, newer.run(args, *code))).collect();
    assert!(texts["sessions messages phone --payloads"].contains("(novel) hello"));
    assert!(texts["status"].starts_with("novel: "));
}

fn released_responses() -> Responses {
    serde_json::from_slice(&fs::read(Release::LAST.path(RESPONSES)).unwrap()).unwrap()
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
        let remarks = REMARKS.iter().find(|(start, _)| args.starts_with(start)).map_or("", |(_, text)| text);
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
