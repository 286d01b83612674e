use super::*;

#[test]
fn the_host_may_be_a_name_or_an_address_of_either_family() {
    assert_eq!(base_url("api.cluster.example", 443), "https://api.cluster.example:443");
    assert_eq!(base_url("192.0.2.1", 6443), "https://192.0.2.1:6443");
    assert_eq!(base_url("2001:db8::1", 443), "https://[2001:db8::1]:443");
}
