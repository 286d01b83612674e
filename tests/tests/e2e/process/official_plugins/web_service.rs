//! A web service on loopback for the plugins that post JSON or a form.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use ciqadamq_tests::{WAIT, eventually};
use serde_json::Value;

pub struct WebService {
    pub addr: SocketAddr,
    requests: Arc<Mutex<Vec<Value>>>,
}

impl WebService {
    /// Starts a service that maps each request body to a response body, until it is dropped.
    pub fn start(respond: fn(&Value) -> Value) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let service = Self { addr: listener.local_addr().unwrap(), requests: Arc::default() };
        let requests = Arc::downgrade(&service.requests);
        thread::spawn(move || {
            while let (Ok((socket, _)), Some(requests)) = (listener.accept(), requests.upgrade()) {
                match serve(socket, respond) {
                    Ok(body) => requests.lock().unwrap().push(body),
                    Err(error) => eprintln!("web service: {error}"),
                }
            }
        });
        service
    }

    /// Waits for a request whose body has all of these fields.
    #[track_caller]
    pub fn expect(&self, fields: &Value) {
        let matches = |body: &Value| fields.as_object().unwrap().iter().all(|(name, value)| body[name] == *value);
        eventually(&format!("a request with {fields}"), || {
            self.requests.lock().unwrap().iter().any(matches).then_some(())
        });
    }
}

impl Drop for WebService {
    fn drop(&mut self) {
        let requests = std::mem::take(&mut self.requests);
        if thread::panicking() {
            eprintln!("requests: {requests:?}");
        }
        drop(requests);
        // Wakes the thread, unless it has ended already.
        TcpStream::connect(self.addr).ok();
    }
}

fn serve(mut socket: TcpStream, respond: fn(&Value) -> Value) -> io::Result<Value> {
    socket.set_read_timeout(Some(WAIT))?;
    let mut reader = BufReader::new(&socket);
    let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let length = head.filter_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok()).last();
    let text = io::read_to_string(reader.take(length.unwrap_or(0)))?;
    // The values of a form stay percent-encoded.
    let form = |_| text.split('&').filter_map(|pair| pair.split_once('=')).collect();
    let request: Value = serde_json::from_str(&text).unwrap_or_else(form);
    let body = respond(&request).to_string();
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close";
    write!(socket, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
    Ok(request)
}
