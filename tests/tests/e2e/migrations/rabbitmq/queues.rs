//! Queues and bindings in the import and in the management API.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use ciqadamq_tests::rabbitmq::{
    ADMIN, Management, PASSWORD, compatible, definitions, import, import_admin, start, start_cluster, try_import,
};
use ciqadamq_tests::{Broker, Version, WAIT, eventually, free_addresses};
use serde_json::{Value, json};

fn queue(name: &str, arguments: Value) -> Value {
    json!({"name": name, "vhost": "/", "durable": true, "auto_delete": false, "arguments": arguments})
}

fn binding(source: &str, queue: &str, key: &str) -> Value {
    json!({
        "source": source, "vhost": "/", "destination": queue, "destination_type": "queue", "routing_key": key,
        "arguments": {},
    })
}

fn file(queues: &[Value], bindings: &[Value]) -> Value {
    let mut file = definitions([("device", "^status$", r"^chat\.u1\.")]);
    file["queues"] = queues.into();
    file["bindings"] = bindings.into();
    file
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

fn stored(broker: &Broker) -> Value {
    broker.rest.get("/api/v1/queues").json()["queues"].take()
}

/// The findings of a report about one queue, as `kind: reason`.
fn findings(report: &Value, queue: &str) -> String {
    let own = report["queues"]["findings"].as_array().unwrap().iter().filter(|finding| finding["queue"] == queue);
    own.map(|one| format!("{}: {}\n", one["kind"].as_str().unwrap(), one["reason"].as_str().unwrap())).collect()
}

fn counts(report: &Value) -> [u64; 5] {
    ["created", "updated", "unchanged", "skipped", "new_bindings"].map(|key| report["queues"][key].as_u64().unwrap())
}

#[test]
fn an_import_creates_queues_that_collect_and_can_be_repeated() {
    let broker = Broker::start(compatible());
    let session = "mqtt-subscription-phoneqos1";
    let mut elsewhere = queue("elsewhere", json!({}));
    elsewhere["vhost"] = "staging".into();
    let queues = [
        queue("status", json!({"x-queue-type": "quorum", "x-message-ttl": 600_000.0})),
        queue("jobs", json!([])),
        queue(session, json!({})),
        elsewhere,
    ];
    let mut bindings: Vec<_> = (0..100).map(|n| binding("amq.topic", "status", &format!("status.{n}.#"))).collect();
    bindings.push(binding("amq.topic", session, "#"));

    assert_eq!(counts(&import(&broker, &file(&queues, &bindings), &["--dry-run"])), [2, 0, 0, 0, 100]);
    assert_eq!(stored(&broker), json!([]));
    assert_eq!(counts(&import(&broker, &file(&queues, &bindings), &[])), [2, 0, 0, 0, 100]);
    broker.client(&broker.superuser("root"), Version::V5, "backend").publish_ok("status/99/battery", "low", 1);

    bindings.push(binding("amq.topic", "jobs", "jobs.*"));
    assert_eq!(counts(&import(&broker, &file(&queues, &bindings), &[])), [0, 1, 1, 0, 1]);
    let stored = stored(&broker);
    assert_eq!(names(&stored), ["jobs", "status"]);
    for (field, value) in [("ready", 1), ("bindings", 100), ("message_ttl_millis", 600_000)] {
        assert_eq!(stored[1][field], value, "{field}");
    }
    assert_eq!(stored[1]["kind"], "quorum");
}

#[test]
fn the_report_names_what_a_queue_loses() {
    let broker = Broker::start(compatible());
    import(&broker, &file(&[queue("changed", json!({"x-max-length": 5}))], &[]), &[]);
    let mut temporary = queue("temporary", json!({}));
    temporary["auto_delete"] = true.into();
    let queues = [
        queue("changed", json!({"x-max-length": 6})),
        queue("retries", json!({"x-overflow": "reject-publish-dlx"})),
        queue("serial", json!({"x-single-active-consumer": true})),
        queue("history", json!({"x-queue-type": "stream"})),
        queue("amq.gen-1", json!({})),
        queue("orders", json!({})),
        temporary,
    ];
    let bindings = [
        binding("amq.topic", "retries", "#"),
        binding("amq.topic", "absent", "#"),
        binding("amq.topic", "orders", "orders.#"),
        binding("amq.topic", "orders", "$SYS.#"),
        binding("shop", "orders", "new"),
    ];
    let mut file = file(&queues, &bindings);
    file["exchanges"] = json!([{"name": "shop", "vhost": "/", "type": "x-consistent-hash"}]);
    file["vhosts"] = json!([{"name": "/", "metadata": {"default_queue_type": "quorum"}}]);

    let report = import(&broker, &file, &[]);
    for (queue, finding) in [
        ("changed", "notice: exists on the broker with another value of x-max-length"),
        ("retries", "skipped: depends on queues with x-overflow"),
        ("serial", "skipped: depends on single active consumers"),
        ("history", "skipped: depends on streams"),
        ("amq.gen-1", "skipped: has a name that RabbitMQ generated"),
        ("temporary", "skipped: is auto-delete"),
        ("absent", "skipped: has bindings, but"),
        ("orders", "narrowed: loses its bindings to the exchange \"shop\""),
        ("orders", "narrowed: loses the binding \"$SYS.#\""),
        ("orders", "notice: has no TTL or length limit"),
    ] {
        assert!(findings(&report, queue).contains(finding), "{finding}: {report:#}");
    }
    assert_eq!(findings(&report, "orders").lines().count(), 3);
    assert_eq!(counts(&report), [1, 0, 1, 6, 1]);
    assert_eq!(names(&stored(&broker)), ["changed", "orders"]);
    assert_eq!(stored(&broker)[0]["messages_max"], 5);

    let text = String::from_utf8(try_import(&broker, file.to_string(), &[]).stdout).unwrap();
    for part in ["Skipped queues (1): depends on streams", "Skipped exchanges (1)", "default queue type", "2 unchanged"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn the_report_counts_limited_users_who_can_consume_a_queue() {
    let broker = Broker::start(compatible());
    let mut file = definitions([("backend", "", ".*"), ("a", "", "^a$"), ("b", "", "^b$"), ("narrow", "", "^c$")]);
    for row in 0..3 {
        file["permissions"][row]["read"] = ".*".into();
    }
    assert_eq!(import(&broker, &file, &["--dry-run"])["queues"]["limited_readers"], 0);
    file["queues"] = json!([queue("status", json!({}))]);
    let report = import(&broker, &file, &["--dry-run"]);
    assert_eq!(report["queues"]["limited_readers"], 2);
    assert!(report["notes"].to_string().contains("can consume an imported queue over AMQP (2)"), "{report}");
}

#[test]
fn a_bad_queue_or_binding_is_named_by_place_and_changes_nothing() {
    let (broker, api) = start();
    for (pointer, value, place) in [
        ("/queues/1/name", json!(""), "queues[1].name"),
        ("/queues/1/name", json!("q".repeat(256)), "queues[1].name"),
        ("/queues/1/name", json!("a"), "queues[1].name"),
        ("/queues/1/durable", json!("yes"), "queues[1].durable"),
        ("/queues/1/arguments", json!({"x-message-ttl": "1h"}), "queues[1].arguments"),
        ("/queues/1/arguments", json!(7), "queues[1].arguments"),
        ("/bindings/0/routing_key", json!(null), "bindings[0].routing_key"),
        ("/bindings/0/destination_type", json!("Queue"), "bindings[0].destination_type"),
    ] {
        let queues = [queue("a", json!({})), queue("b", json!({"x-max-length": 1}))];
        let mut file = file(&queues, &[binding("amq.topic", "a", "#")]);
        *file.pointer_mut(pointer).unwrap() = value;
        let output = try_import(&broker, file.to_string(), &[]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(place), "{error}");
        let response = api.call("POST", "definitions", &file);
        assert!(response.status == 400 && response.text().contains(place), "{}", response.text());
    }
    let dangling = file(&[queue("a", json!({}))], &[binding("amq.topic", "absent", "#")]);
    assert_eq!(api.call("POST", "definitions", &dangling).status, 400);
    assert_eq!(stored(&broker), json!([]));
    assert_eq!(broker.rest.get("/api/v1/users/device").status, 404);
}

#[test]
fn definitions_carry_queues_to_another_broker() {
    let (source, source_api) = start();
    let status = queue("status", json!({"x-queue-type": "classic", "x-max-length": 5, "x-overflow": "reject-publish"}));
    let bindings = [binding("amq.topic", "status", "status.#"), binding("amq.topic", "status", "$events.#")];
    let queues = [status.clone(), queue("serial", json!({"x-single-active-consumer": true}))];
    let response = source_api.ok("POST", "definitions", &file(&queues, &bindings));
    assert!(response["left_out"].to_string().contains("single active consumers"), "{response}");
    eventually("the log names the skipped queue", || source.log().contains("single active consumers").then_some(()));
    let export = source_api.ok("GET", "definitions", &Value::Null);
    assert_eq!(export["queues"], json!([status]));
    assert_eq!(export["bindings"], json!([bindings[0]]));
    source_api.ok("POST", "definitions", &export);

    let (_target, target_api) = start();
    let of_vhost = source_api.ok("GET", "definitions/%2F", &Value::Null);
    assert_eq!(of_vhost["queues"][0].get("vhost"), None);
    target_api.ok("POST", "definitions/%2F", &of_vhost);
    assert_eq!(target_api.ok("GET", "definitions/%2F", &Value::Null), of_vhost);
}

#[test]
fn any_node_declares_binds_purges_and_deletes_a_queue() {
    const QUEUE: &str = "queues/%2F/in%2Fbox";
    const BINDINGS: &str = "bindings/%2F/e/amq.topic/q/in%2Fbox";
    let (cluster, [first, second, third]) = start_cluster();
    let status = |api: Management, method: &str, path: &str| api.call(method, path, &Value::Null).status;
    let declaration = json!({"durable": "true", "arguments": {"x-queue-type": "quorum"}});
    eventually("the cluster has queues", || (first.call("PUT", QUEUE, &declaration).status == 201).then_some(()));
    assert_eq!(second.call("PUT", QUEUE, &declaration).status, 204);
    for (path, body) in [
        (QUEUE, json!({})),
        ("queues/%2F/amq.mine", json!({})),
        ("queues/%2F/serial", json!({"arguments": {"x-single-active-consumer": true}})),
    ] {
        assert_eq!(second.call("PUT", path, &body).status, 400, "{path}");
    }

    let bound = second.call("POST", BINDINGS, &json!({"routing_key": "chat.*.#"}));
    assert_eq!(bound.header("location"), Some("in%2Fbox/chat.%252A.%2523"));
    let listed = third.ok("GET", &format!("{QUEUE}/bindings"), &Value::Null);
    assert!(listed[0]["source"] == "" && listed[0]["routing_key"] == "in/box", "{listed}");
    assert_eq!(listed[1]["properties_key"], "chat.%2A.%23");
    assert_eq!(third.ok("GET", "bindings", &Value::Null), listed);
    assert_eq!(third.ok("GET", "exchanges/%2F/amq.topic/bindings/source", &Value::Null), json!([listed[1]]));

    third.publish("chat.u1.m", "hello");
    let shown = eventually("it has the message", || {
        Some(first.ok("GET", QUEUE, &Value::Null)).filter(|queue| queue["messages_ready"] == 1)
    });
    for (field, value) in [("type", json!("quorum")), ("exclusive", json!(false)), ("consumers", json!(0))] {
        assert_eq!(shown[field], value, "{field}");
    }
    assert_eq!(first.ok("GET", "queues/%2F?page=1", &Value::Null)["items"], json!([shown]));
    let overview = first.ok("GET", "overview", &Value::Null);
    assert!(overview["object_totals"]["queues"] == 1 && overview["queue_totals"]["messages"] == 1, "{overview}");

    assert_eq!(status(first, "DELETE", &format!("{QUEUE}?if-empty=true")), 400);
    assert_eq!(status(first, "DELETE", &format!("{QUEUE}/contents")), 204);
    assert_eq!(second.ok("GET", "queues", &Value::Null)[0]["messages"], 0);
    let unbind = format!("{BINDINGS}/chat.%252A.%2523");
    assert_eq!([status(second, "DELETE", &unbind), status(third, "DELETE", &unbind)], [204, 404]);
    assert_eq!([status(third, "DELETE", QUEUE), status(first, "DELETE", QUEUE)], [204, 404]);
    for path in [QUEUE, "queues/staging", "exchanges/%2F/missing"] {
        assert_eq!(status(first, "GET", path), 404, "{path}");
    }
    eventually("the deletion is audited", || cluster[3].log().contains("queue_changed").then_some(()));
}

#[test]
fn a_caller_changes_queues_within_its_permissions() {
    let (broker, api) = start();
    for name in ["worker", "outsider"] {
        api.ok("PUT", &format!("users/{name}"), &json!({"password": PASSWORD, "tags": "management"}));
    }
    let permissions = json!({"configure": "^jobs$", "write": "^(jobs|mail)$", "read": r"^(amq\.topic|audit)$"});
    api.ok("PUT", "permissions/%2F/worker", &permissions);
    api.set_topics("worker", "", r"jobs\.");
    for name in ["mail", "audit"] {
        api.ok("PUT", &format!("queues/%2F/{name}"), &Value::Null);
    }
    api.ok("POST", "bindings/%2F/e/amq.topic/q/mail", &json!({"routing_key": "mail"}));
    let call = |user: &str, method: &str, path: &str, key: &str| {
        api.send(Some((user, PASSWORD)), method, &format!("/api/{path}"), &json!({"routing_key": key}).to_string())
    };
    for (user, method, path, key, status) in [
        ("worker", "PUT", "queues/%2F/jobs", "", 201),
        ("worker", "PUT", "queues/%2F/other", "", 401),
        ("worker", "DELETE", "queues/%2F/mail", "", 401),
        ("worker", "DELETE", "queues/%2F/mail/contents", "", 401),
        ("worker", "DELETE", "queues/%2F/audit/contents", "", 204),
        ("worker", "POST", "bindings/%2F/e/amq.topic/q/mail", "jobs.#", 201),
        ("worker", "POST", "bindings/%2F/e/amq.topic/q/mail", "#", 401),
        ("worker", "POST", "bindings/%2F/e/amq.topic/q/audit", "jobs.#", 401),
        ("worker", "DELETE", "bindings/%2F/e/amq.topic/q/mail/mail", "", 401),
        ("worker", "GET", "queues/%2F/mail", "", 200),
        ("outsider", "GET", "queues/%2F/mail", "", 401),
        (ADMIN, "POST", "bindings/%2F/e/amq.default/q/mail", "x", 401),
        (ADMIN, "POST", "bindings/%2F/e/amq.topic/q/absent", "x", 404),
        (ADMIN, "POST", "bindings/%2F/e/amq.topic/q/mail", "$events.#", 401),
    ] {
        assert_eq!(call(user, method, path, key).status, status, "{user} {method} {path} {key}");
    }
    for path in ["queues", "bindings", "exchanges"] {
        assert_eq!(call("outsider", "GET", path, "").json(), json!([]), "{path}");
    }
    broker.rest.change_user("worker", &json!({"superuser": true}));
    assert_eq!(call("worker", "POST", "bindings/%2F/e/amq.topic/q/audit", "$events.#").status, 201);
    assert_eq!(broker.rest.get("/api/v1/queues/mail").json()["binding_keys"], json!(["jobs.#", "mail"]));
}

/// Sends Start-Ok, Tune-Ok and Open, each after the broker's method before it.
fn open_amqp(addr: SocketAddr) -> TcpStream {
    let method = |id: u8, fields: &[u8]| {
        let size = (fields.len() as u32 + 4).to_be_bytes();
        [&[1, 0, 0][..], &size, &[0, 10, 0, id], fields, &[0xCE]].concat()
    };
    let login = format!("\0{ADMIN}\0{PASSWORD}");
    let length = (login.len() as u32).to_be_bytes();
    let start_ok = method(11, &[&b"\0\0\0\0\x05PLAIN"[..], &length, login.as_bytes(), b"\x05en_US"].concat());
    let tune_ok_and_open = [method(31, &[0, 1, 0, 2, 0, 0, 0, 0]), method(40, b"\x01/\0\0")].concat();
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(WAIT)).unwrap();
    for (request, response) in [(b"AMQP\0\0\x09\x01".to_vec(), 10), (start_ok, 30), (tune_ok_and_open, 41)] {
        stream.write_all(&request).unwrap();
        let mut head = [0; 7];
        stream.read_exact(&mut head).unwrap();
        let mut rest = vec![0; u32::from_be_bytes(head[3..].try_into().unwrap()) as usize + 1];
        stream.read_exact(&mut rest).unwrap();
        assert_eq!(rest[..4], [0, 10, 0, response]);
    }
    stream
}

#[test]
fn an_amqp_connection_is_listed_and_is_no_queue() {
    let [http, amqp] = free_addresses();
    let options = compatible().set("rabbitmq.management_addr", http.to_string());
    let broker = Broker::start(options.set("rabbitmq.amqp_addr", amqp.to_string()));
    import_admin(&broker);
    let api = Management(http);
    let _connection = open_amqp(amqp);
    let connections = api.ok("GET", "connections", &Value::Null);
    assert_eq!(connections[0]["protocol"], "AMQP 0-9-1");
    let overview = api.ok("GET", "overview", &Value::Null);
    assert_eq!(["connections", "queues", "consumers"].map(|key| &overview["object_totals"][key]), [1, 0, 0]);
    let is_amqp = |listener: &Value| listener["protocol"] == "amqp" && listener["port"] == amqp.port();
    assert!(overview["listeners"].as_array().unwrap().iter().any(is_amqp), "{overview}");
    api.ok("GET", "health/checks/protocol-listener/amqp091", &Value::Null);

    let client_id = connections[0]["client_properties"]["client_id"].as_str().unwrap();
    let config = broker.config().display().to_string();
    for (command, text) in [("show", "AMQP 0-9-1"), ("kick", "its queues take back 0 messages")] {
        let output = String::from_utf8(broker.run(&["--config", &config, "sessions", command, client_id]).stdout);
        assert!(output.as_ref().unwrap().contains(text), "{output:?}");
    }
    broker.rest.wait_gone(client_id);
}
