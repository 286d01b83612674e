//! The backend's machine: an application, and usually nginx before it.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;

use ciqadamq_tests::{Server, free_addresses, programs};
use tempfile::TempDir;

use super::journal::{Journal, complete_lines};

pub struct Backend {
    /// The address of nginx, or of Express.
    pub addr: SocketAddr,
    /// The address of the application behind nginx.
    upstream: SocketAddr,
    servers: Vec<Server>,
    dir: TempDir,
}

/// A line of nginx's access log.
#[derive(Debug)]
pub struct Response {
    pub at_secs: f64,
    pub status: u16,
    pub client: Ipv4Addr,
    pub server: Ipv4Addr,
    /// The serial number of the client's connection.
    pub connection: u32,
}

impl Backend {
    /// A machine on loopback on which nothing runs yet.
    pub fn new() -> Self {
        Self::at(Ipv4Addr::LOCALHOST)
    }

    pub fn at(ip: Ipv4Addr) -> Self {
        let [mut addr, upstream] = free_addresses();
        addr.set_ip(ip.into());
        Self { addr, upstream, servers: Vec::new(), dir: TempDir::with_prefix("ciqadamq-backend-").unwrap() }
    }

    /// gunicorn with these arguments, behind nginx with its defaults.
    #[track_caller]
    pub fn with_gunicorn(args: &[&str]) -> Self {
        let mut backend = Self::new();
        backend.start_gunicorn(args);
        backend.start_proxy("");
        backend
    }

    pub fn url(&self) -> String {
        format!("http://{}/events", self.addr)
    }

    /// Without arguments, gunicorn has one worker, and ends it after 30 s in one request.
    #[track_caller]
    pub fn start_gunicorn(&mut self, args: &[&str]) {
        let mut command = programs::gunicorn();
        command.arg("--pythonpath").arg(programs::script("servers"));
        // That socket would be in the user's home directory.
        command.arg("--no-control-socket").arg(format!("--bind={}", self.upstream));
        command.args(args).arg("gunicorn_app");
        self.start("gunicorn", command, self.upstream);
    }

    /// Starts nginx for gunicorn, with further directives for its location.
    #[track_caller]
    pub fn start_proxy(&mut self, directives: &str) {
        self.start_proxy_on(&[self.addr], directives);
    }

    #[track_caller]
    pub fn start_proxy_on(&mut self, addresses: &[SocketAddr], directives: &str) {
        self.start_nginx(addresses, &format!("proxy_pass http://{}; {directives}", self.upstream));
    }

    /// Starts PHP-FPM without a php.ini, and nginx before it.
    #[track_caller]
    pub fn start_php(&mut self) {
        let upstream = self.upstream;
        let pool = format!("error_log = php-fpm.log\n[www]\nlisten = {upstream}\npm = static\npm.max_children = 5\n");
        fs::write(self.path("php-fpm.conf"), format!("[global]\n{pool}")).unwrap();
        let mut command = programs::php_fpm();
        command.args(["--no-php-ini", "--nodaemonize", "--force-stderr", "--allow-to-run-as-root"]);
        command.arg("--prefix").arg(self.dir.path()).arg("--fpm-config").arg(self.path("php-fpm.conf"));
        self.start("php", command, upstream);

        let script = programs::script("servers/php_app.php");
        let directives = format!(
            "fastcgi_pass {upstream};
            fastcgi_param SCRIPT_FILENAME {script:?};
            fastcgi_param DOCUMENT_ROOT $document_root;
            fastcgi_param REQUEST_METHOD $request_method;
            fastcgi_param CONTENT_TYPE $content_type;
            fastcgi_param CONTENT_LENGTH $content_length;"
        );
        self.start_nginx(&[self.addr], &directives);
    }

    /// Starts Express without a proxy.
    #[track_caller]
    pub fn start_express(&mut self) {
        let mut command = programs::express();
        command.arg(programs::script("servers/express_app.js"));
        command.args([self.addr.ip().to_string(), self.addr.port().to_string()]);
        self.start("express", command, self.addr);
    }

    /// Creates the file by which the application or nginx knows of this fault.
    pub fn begin(&self, fault: &str) {
        fs::write(self.path(fault), "").unwrap();
    }

    pub fn end(&self, fault: &str) {
        fs::remove_file(self.path(fault)).unwrap();
    }

    /// What the application has recorded so far.
    pub fn journal(&self) -> Journal {
        Journal::read(&self.path("journal.log"))
    }

    /// nginx's responses so far, oldest first.
    pub fn responses(&self) -> Vec<Response> {
        complete_lines(&self.path("responses.log")).iter().map(|line| Response::parse(line).expect(line)).collect()
    }

    pub fn count_responses(&self, status: u16) -> usize {
        self.responses().iter().filter(|response| response.status == status).count()
    }

    #[track_caller]
    fn start_nginx(&mut self, addresses: &[SocketAddr], location: &str) {
        let listen: Vec<_> = addresses.iter().map(|addr| format!("listen {addr};")).collect();
        fs::write(self.path("nginx.conf"), include_str!("nginx.conf")).unwrap();
        fs::write(self.path("listen.conf"), listen.concat()).unwrap();
        fs::write(self.path("location.conf"), location).unwrap();
        let mut command = programs::find("nginx");
        command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(self.dir.path());
        self.start("nginx", command, self.addr);
    }

    #[track_caller]
    fn start(&mut self, name: &str, mut command: Command, addr: SocketAddr) {
        command.current_dir(self.dir.path());
        self.servers.push(Server::start(command, addr, self.path(&format!("{name}.log"))));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

impl Response {
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(' ');
        Some(Self {
            at_secs: fields.next()?.parse().ok()?,
            status: fields.next()?.parse().ok()?,
            client: fields.next()?.parse().ok()?,
            server: fields.next()?.parse().ok()?,
            connection: fields.next()?.parse().ok()?,
        })
    }
}
