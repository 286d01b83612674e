use super::*;

#[test]
fn pods_are_removed_without_the_brokers_consent_only_if_none_is_ready() {
    let check =
        |replicas, ready, wanted| Scale { replicas, ready }.check_change(wanted).map_err(|error| error.to_string());
    assert_eq!(check(5, 5, 1), Err("5 of 5 pods are ready, and replicas falls to 1".into()));
    assert_eq!(check(5, 1, 3), Err("1 of 5 pods are ready, and replicas falls to 3".into()));
    assert_eq!(check(3, 0, 1), Ok("no pod is ready, so there is no quorum to protect"));
    for (replicas, ready) in [(0, 0), (1, 1), (3, 0), (3, 3)] {
        assert_eq!(check(replicas, ready, 3), Ok("the change removes no pod"));
    }
}
