//! `ciqadamq openapi`, and the clients that OpenAPI Generator makes from its output.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use ciqadamq_tests::programs::{find, openapi_generator_python, output, script, text};
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, command};
use serde_json::Value;
use tempfile::TempDir;

fn printed() -> String {
    output(command(TempDir::new().unwrap().path()).arg("openapi"))
}

fn document() -> Value {
    serde_json::from_str(&printed()).unwrap()
}

/// Every object within `value`.
fn objects(value: &Value) -> Vec<&Value> {
    match value {
        Value::Object(fields) => fields.values().flat_map(objects).chain([value]).collect(),
        Value::Array(items) => items.iter().flat_map(objects).collect(),
        _ => Vec::new(),
    }
}

/// Runs the generator with its own validation, and returns the client's directory.
fn generate(language: &str) -> TempDir {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("openapi.json"), printed()).unwrap();
    let mut generator = openapi_generator_python();
    generator.args(["-c", "import openapi_generator_cli; openapi_generator_cli.cli()"]);
    generator.args(["generate", "--input-spec", "openapi.json", "--generator-name", language]);
    // The optimizing compiler costs more than it saves in so short a run.
    output(generator.env("JAVA_OPTS", "-XX:TieredStopAtLevel=1").current_dir(&dir));
    dir
}

#[test]
fn the_command_prints_what_a_node_serves() {
    assert!(printed().trim_end() == Broker::start_default().rest.get("/api/v1/openapi.json").text());
}

#[test]
fn the_document_has_no_form_that_generators_get_wrong() {
    let document = document();
    assert_eq!(document["info"]["license"]["identifier"], "MIT OR Apache-2.0");
    assert_eq!(document["components"]["schemas"]["Store"]["properties"]["bytes_max"]["format"], "int64");
    for schema in objects(&document) {
        if schema["type"] == "integer" || schema["type"][0] == "integer" {
            assert!(schema["format"] == "int32" || schema["format"] == "int64", "{schema}");
        }
        let mut merged = schema["allOf"].as_array().into_iter().flatten();
        assert!(merged.all(|part| part["$ref"].is_string() || part["type"] == "object"), "{schema}");
    }
}

/// The client's `setBearerToken` serves only the first scheme of a `HashMap` with 16 buckets.
#[test]
fn every_operation_accepts_the_scheme_that_a_java_client_chooses() {
    let bucket = |name: &&String| {
        let hash = name.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        (hash ^ (hash >> 16)) % 16
    };
    let document = document();
    let chosen = document["components"]["securitySchemes"].as_object().unwrap().keys().min_by_key(bucket).unwrap();
    let operations = objects(&document["paths"]);
    let guarded: Vec<_> = operations.iter().filter_map(|operation| operation["security"].as_array()).collect();
    assert!(guarded.len() > 50);
    for tokens in guarded {
        assert!(tokens.iter().any(|token| token[chosen].is_array()), "no {chosen} in {tokens:?}");
    }
}

#[test]
fn generated_python_creates_a_user_and_publishes() {
    let client = generate("python");
    let broker = Broker::start(BrokerOptions::new().set("mqtt.msg_max_bytes", "10GB"));
    let mut phone = broker.client(&broker.user("u1"), Version::V5, "phone");
    phone.subscribe(&["chat/u1/#"]);

    let mut python = openapi_generator_python();
    python.arg(script("openapi_generator_client.py")).env("PYTHONPATH", client.path());
    output(python.env("API_URL", format!("http://{}", broker.rest.addr)).env("API_TOKEN", &broker.rest.token));
    for payload in ["single", "first of two", "second of two"] {
        phone.expect("chat/u1/inbox", payload);
    }
    let login = Connect::new(Version::V5, Link::Tcp, "tablet");
    assert!(broker.connect(&login.login("u2-tablet", "chosen")).is_accepted());
}

#[test]
fn generated_typescript_compiles() {
    let client = generate("typescript-fetch");
    let bin = env::var_os("CIQADAMQ_CONSOLE_TYPES");
    let mut tsc = bin.map_or_else(|| find("tsc"), |bin| Command::new(Path::new(&bin).join("tsc")));
    tsc.args(["--noEmit", "--strict", "--target", "es2020", "--moduleResolution", "node", "index.ts"]);
    let result = tsc.current_dir(&client).output().unwrap();
    assert!(result.status.success(), "{}", text(&result));
}
