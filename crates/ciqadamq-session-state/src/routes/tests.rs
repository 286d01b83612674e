use ciqadamq_core::is_valid_filter;

use super::*;

/// All paths of one to three of these levels.
fn paths(levels: &[&str]) -> Vec<String> {
    let extend = |paths: &Vec<String>| {
        Some(paths.iter().flat_map(|path| levels.iter().map(move |level| format!("{path}/{level}"))).collect())
    };
    std::iter::successors(Some(levels.iter().map(ToString::to_string).collect()), extend).take(3).flatten().collect()
}

fn visited(routes: &Routes, topic: &str) -> Vec<String> {
    let mut filters = Vec::new();
    routes.visit_matching(topic, |filter, _| filters.push(filter.to_owned()));
    filters
}

fn with_filters<'a>(filters: impl Iterator<Item = &'a String>) -> Routes {
    let mut routes = Routes::default();
    filters.for_each(|filter| routes.insert(filter, Subscriber::Stream, Options::default()));
    routes
}

/// The levels sort before, between and after the wildcards.
#[test]
fn the_search_finds_exactly_the_matching_filters() {
    let mut filters = paths(&["", "!", "#", "$", "+", "a"]);
    filters.retain(|filter| is_valid_filter(filter).is_ok());
    for step in 1..40 {
        let routes = with_filters(filters.iter().skip(step / 2).step_by(step));
        for topic in paths(&["", "!", "$", "a"]).iter().filter(|topic| !topic.is_empty()) {
            let mut found = visited(&routes, topic);
            found.sort();
            assert_eq!(found, Vec::from_iter(routes.filters().filter(|filter| filter_matches(filter, topic))));
        }
    }
}

#[test]
fn the_order_of_filters_is_that_of_version_1() {
    let order = ["#", "+/#", "+/b", "+/+", "+/+/#", "+/b/#", "a/#", "a/b", "a/+", "a/+/#", "a/b/#"].map(String::from);
    assert_eq!(visited(&with_filters(order.iter()), "a/b"), order);
}

#[test]
fn an_estimate_counts_what_a_search_would_find() {
    let options = |qos, no_local| Options { qos, no_local, ..Options::default() };
    let session = |id| Subscriber::Persistent(SessionId(id));
    let mut routes = Routes::default();
    let estimator = routes.estimator().clone();
    let counts = |topic| estimator.estimate(topic).map(|found| (found.unshared, found.shared, found.durable));

    routes.insert("a/+", session(1), options(QoS::AtMostOnce, false));
    routes.insert("a/#", session(2), options(QoS::AtLeastOnce, true));
    routes.insert("a/b", Subscriber::Clean(SessionId(3)), options(QoS::AtLeastOnce, false));
    assert_eq!([counts("a/b"), counts("a"), counts("b")], [Some((2, 0, 0)), Some((1, 0, 0)), Some((0, 0, 0))]);

    routes.insert("a/+", session(1), options(QoS::ExactlyOnce, false));
    routes.insert("+/b", Subscriber::Share(ShareId(4)), Options::default());
    routes.add_member("+/b", MemberKind::Persistent);
    routes.add_member("+/b", MemberKind::CleanUser);
    assert_eq!([counts("a/b"), counts("$a/b")], [Some((2, 2, 2)), Some((0, 0, 0))]);

    routes.insert("a/c", Subscriber::Stream, Options::default());
    routes.remove_member("+/b", MemberKind::Persistent);
    routes.remove("a/#", session(2));
    assert_eq!([counts("a/b"), counts("a/c")], [Some((1, 1, 1)), None]);

    estimator.set_has_bindings(true);
    assert_eq!(counts("b"), None);
}
