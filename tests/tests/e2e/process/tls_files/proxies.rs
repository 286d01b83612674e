//! A proxy ends TLS in front of each node's API, with a certificate that a node could not serve itself.

use std::fs;

use ciqadamq_tests::openssl::{P256, openssl};
use ciqadamq_tests::{BrokerOptions, Cluster, Haproxy, eventually, free_addresses};

use super::serving::install;

#[test]
fn haproxy_before_the_nodes_may_have_old_kinds_of_certificate_or_a_root_of_the_system() {
    let dir = tempfile::tempdir().unwrap();
    let run = |args: &str| assert!(openssl(dir.path(), args), "{args}");
    let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
    let request = |name: &str, key: &str| format!("req -nodes -newkey {key} -keyout {name}.key -out {name}");
    let localhost = "-addext subjectAltName=DNS:localhost";
    for name in ["private", "system"] {
        run(&format!("{} -x509 -subj /CN={name}", request(name, P256)));
    }
    run(&format!("{} -x509 -subj /CN=own {localhost}", request("own", "ec -pkeyopt ec_paramgen_curve:P-521")));
    run(&format!("{} -x509 -subj /CN=stranger {localhost}", request("stranger", P256)));
    for (name, host) in [("v1", "localhost"), ("other-host", "other")] {
        run(&format!("{}.csr -subj /CN={host}", request(name, P256)));
        run(&format!("x509 -req -in {name}.csr -CA private -CAkey private.key -out {name}"));
    }
    let issuer = "-CA system -CAkey system.key -addext basicConstraints=CA:FALSE";
    run(&format!("{} -x509 -subj /CN=public {localhost} {issuer}", request("public", P256)));
    run(&format!("{} -x509 -subj /CN=other {issuer}", request("public-for-other-host", P256)));

    let options = BrokerOptions::new().set("cluster.peer_tls", true).set("cluster.peer_ca", "ca");
    fs::create_dir(dir.path().join("hashed")).unwrap();
    run("x509 -in system -out hashed/system.pem");
    run("rehash hashed");
    run("x509 -in system -trustout -out trusted");
    let mut cluster = Cluster::prepare_lean(3, |node| match node {
        2 => options.clone().env("SSL_CERT_DIR", &format!(".:{}/hashed", dir.path().display())),
        _ => options.clone().env("SSL_CERT_FILE", "system").env("SSL_CERT_DIR", "."),
    });
    let fronts = free_addresses::<3>();
    let urls = fronts.map(|front| format!("https://localhost:{}", front.port()));
    let apis = Vec::from_iter(cluster.nodes().iter().map(|node| node.rest.addr));
    let serve = |certificates: [&str; 3]| {
        let mut proxies = "global\n stats socket /run/haproxy/admin.sock\n maxconn 200\n".to_owned();
        for (index, name) in certificates.into_iter().enumerate() {
            let bind = format!("bind {} ssl crt {}", fronts[index], dir.path().join(name).display());
            proxies += &format!("listen {name}\n {bind}\n server node {}\n", apis[index]);
        }
        Haproxy::start(&proxies, &[])
    };
    let haproxy = serve(["own", "v1", "public"]);
    for node in cluster.nodes() {
        let mut config = fs::read_to_string(node.config()).unwrap();
        for (api, url) in apis.iter().zip(&urls) {
            config = config.replace(&format!("http://{api}"), url);
        }
        fs::write(node.config(), config).unwrap();
        install(
            node.dir(),
            &[("ca", read("private") + &read("own")), ("system", format!("\u{feff}{}", read("trusted")))],
        );
        // A file in a directory of roots counts only under its hashed name.
        install(node.dir(), &[("stranger.pem", read("stranger"))]);
    }
    // The cluster forms only if all nodes reach each other.
    cluster.launch();

    drop(haproxy);
    let error_of = |index: usize| cluster[1].rest.get("/api/v1/cluster").json()["nodes"][index]["error"].to_string();
    let haproxy = serve(["own", "stranger", "other-host"]);
    eventually("both certificates are refused", || {
        [1, 2].into_iter().all(|index| error_of(index).contains("invalid peer certificate")).then_some(())
    });

    drop(haproxy);
    let _haproxy = serve(["own", "public-for-other-host", "public"]);
    eventually("the error blames the name", || error_of(1).contains("NotValidForName").then_some(()));
}
