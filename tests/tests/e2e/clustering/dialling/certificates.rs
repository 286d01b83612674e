//! The checks, a renewal and the other nodes judge a certificate alike.

use ciqadamq_tests::programs::text;
use ciqadamq_tests::{BrokerOptions, Cluster, Signal, Site, SiteOptions, TlsFiles};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use super::{wait_for_delivery, wait_for_status};

struct Authority {
    root: String,
    intermediate: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let [root, intermediate] = ["root", "intermediate"].map(|name| {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.distinguished_name.push(DnType::CommonName, name);
            params
        });
        let root = CertifiedIssuer::self_signed(root, KeyPair::generate().unwrap()).unwrap();
        let intermediate = CertifiedIssuer::signed_by(intermediate, KeyPair::generate().unwrap(), &root).unwrap();
        Self { root: root.pem(), intermediate }
    }

    /// As certbot's `cert.pem`.
    fn leaf(&self, hosts: &[&str]) -> TlsFiles {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        let chain = params.signed_by(&key, &self.intermediate).unwrap().pem();
        TlsFiles { chain, key: key.serialize_pem(), ca: Some(self.root.clone()) }
    }

    /// As its `fullchain.pem`.
    fn full_chain(&self, hosts: &[&str]) -> TlsFiles {
        let mut files = self.leaf(hosts);
        files.chain += &self.intermediate.pem();
        files
    }
}

fn start(tls: TlsFiles) -> Cluster {
    let mut cluster = Cluster::prepare_site(&SiteOptions { tls, ..SiteOptions::default() }, |_| BrokerOptions::new());
    cluster.launch();
    cluster
}

#[test]
fn the_issuing_intermediate_is_enough_as_the_authority() {
    let authority = Authority::new();
    let cluster = start(TlsFiles { ca: Some(authority.intermediate.pem()), ..authority.full_chain(&Site::HOSTS) });
    wait_for_delivery(&cluster, &cluster[1].superuser("root"), 1, 3);
}

#[test]
fn a_renewal_that_the_other_nodes_would_refuse_is_reported_and_not_loaded() {
    let authority = Authority::new();
    let mut cluster = start(authority.full_chain(&Site::HOSTS));
    let root = cluster[1].superuser("root");

    authority.leaf(&Site::HOSTS).install(cluster[1].dir());
    authority.full_chain(&["chat.example.com"]).install(cluster[2].dir());
    let status = wait_for_status(&cluster[1], "the new api.tls_cert has no valid chain to an authority");
    assert!(status.contains("the new mqtt.tls_cert has no valid chain"), "phones would refuse it too: {status}");
    wait_for_status(&cluster[2], "the new api.tls_cert lacks a name by which the other nodes call this one");
    let check = text(&cluster[2].run(&["check-config"]));
    assert!(check.contains("the other nodes call this one b.example.com"), "{check}");

    cluster[3].restart();
    wait_for_delivery(&cluster, &root, 3, 1);

    // A new process has only the bad files.
    cluster[2].sigterm();
    cluster[2].spawn();
    let status = wait_for_status(&cluster[3], "the TLS handshake was refused: invalid peer certificate");
    assert!(status.contains("Run `ciqadamq check-config` on that node"), "{status}");
    wait_for_status(&cluster[2], "the certificate in use lacks a name");

    for n in [1, 2] {
        authority.full_chain(&Site::HOSTS).install(cluster[n].dir());
    }
    wait_for_status(&cluster[2], "no problems");
    wait_for_delivery(&cluster, &root, 1, 2);
}

#[test]
fn listeners_that_share_the_apis_certificate_since_a_reload_keep_it_together() {
    let authority = Authority::new();
    let mut cluster = start(authority.full_chain(&Site::HOSTS));
    let node = &mut cluster[1];
    std::fs::copy(node.dir().join(TlsFiles::CHAIN), node.dir().join("own.pem")).unwrap();
    for file in ["own.pem", TlsFiles::CHAIN] {
        node.set("mqtt.tls_cert", node.dir().join(file).display().to_string());
        node.set("api.tls_cert", node.dir().join(TlsFiles::CHAIN).display().to_string());
        node.expect_log("configuration reloaded", || node.signal(Signal::Hangup));
    }
    authority.leaf(&Site::HOSTS).install(node.dir());
    wait_for_status(node, "the new mqtt.tls_cert has no valid chain");
}

#[test]
fn a_certificate_waits_for_its_authority_and_the_loss_of_an_authority_is_reported() {
    let [old, new] = [(); 2].map(|()| Authority::new());
    let cluster = start(old.full_chain(&Site::HOSTS));
    let trust = |n: u8, pem: &str| std::fs::write(cluster[n].dir().join(TlsFiles::CA), pem).unwrap();

    TlsFiles { ca: None, ..new.full_chain(&Site::HOSTS) }.install(cluster[1].dir());
    wait_for_status(&cluster[1], "so the previous one stays in use");
    cluster.ids().for_each(|n| trust(n, &format!("{}{}", old.root, new.root)));
    wait_for_status(&cluster[1], "no problems");

    // The authorities in use still judge a renewal while their file is broken.
    TlsFiles { ca: Some(String::new()), ..new.leaf(&Site::HOSTS) }.install(cluster[2].dir());
    let status = wait_for_status(&cluster[1], "the new api.tls_cert has no valid chain");
    assert!(status.contains("the new cluster.peer_ca cannot be used"), "{status}");
    assert!(!status.contains("the certificate in use"), "{status}");

    trust(1, &old.root);
    wait_for_status(&cluster[1], "Node 1 reports certificates: the certificate in use has no valid chain");
}
