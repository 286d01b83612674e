use super::*;

fn caller(username: &str, client_id: Option<&str>) -> Caller {
    Caller {
        username: username.into(),
        client_id: client_id.map(Into::into),
        vhost: "/".into(),
        exchange: "amq.topic".into(),
        tags: String::new(),
    }
}

fn values(requests: &[Request], field: &str) -> Vec<String> {
    let pairs = requests.iter().flat_map(|request| form_urlencoded::parse(request.form.as_bytes()));
    pairs.filter(|(name, _)| name == field).map(|(_, value)| value.into_owned()).collect()
}

#[test]
fn only_the_word_allow_allows() {
    let allow = |tags: &str| Some(ServiceVerdict::Allow { tags: tags.into() });
    assert_eq!(ServiceVerdict::parse(Path::User, b"allow"), allow(""));
    assert_eq!(ServiceVerdict::parse(Path::User, b" ALLOW Management  x\r\n"), allow("management x"));
    assert_eq!(ServiceVerdict::parse(Path::User, b"allow[management]"), allow("[management]"));
    for path in [Path::Vhost, Path::Resource, Path::Topic] {
        assert_eq!(ServiceVerdict::parse(path, b"allow\n"), allow(""));
        assert_eq!(ServiceVerdict::parse(path, b"allow management"), Some(ServiceVerdict::Deny));
    }
    assert_eq!(ServiceVerdict::parse(Path::User, b"Deny allow"), Some(ServiceVerdict::Deny));
    for body in ["", "allowed", "\"allow\"", "not allow", "<html>allow</html>"] {
        assert_eq!(ServiceVerdict::parse(Path::User, body.as_bytes()), None, "{body}");
    }
}

#[test]
fn no_value_can_add_a_field() {
    let request = caller("a&tags=x", Some("b&username=c")).login(b"\xff &=");
    assert_eq!(request.form, "username=a%26tags%3Dx&vhost=%2F&client_id=b%26username%3Dc&password=%FF+%26%3D");
}

#[test]
fn a_shared_subscription_needs_its_bare_filter_and_its_full_name() {
    let action = ServiceAction::Subscribe { prefix: Some(FilterPrefix::Share("g")), filter: "a/+/#", qos: 2 };
    let requests = caller("ann", Some("phone")).requests(action).unwrap();
    assert_eq!(values(&requests, "routing_key"), ["a.*.#", "$share.g.a.*.#"]);
    assert_eq!(values(&requests, "name")[0], "mqtt-subscription-phoneqos1");
}

#[test]
fn an_amqp_connection_has_no_session_queue() {
    assert!(caller("ann", None).requests(ServiceAction::ReplaceSession).is_none());
}

#[test]
fn an_ipv4_client_of_an_ipv6_listener_has_its_plain_address() {
    let requests = caller("ann", None).requests(ServiceAction::Connect("::ffff:192.0.2.1".parse().ok())).unwrap();
    assert_eq!(values(&requests, "ip"), ["192.0.2.1"]);
}
