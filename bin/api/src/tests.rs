use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::{Error, Request};

const TIMEOUT: Duration = Duration::from_secs(60);

fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let url = format!("http://{}/v1/status", listener.local_addr().unwrap());
    (listener, url)
}

fn answer(status: u16, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}")
}

/// A daemon that gives these answers in turn. Returns its URL, and its thread, which returns the requests.
fn daemon<const N: usize>(answers: [String; N]) -> (String, JoinHandle<[String; N]>) {
    let (listener, url) = listen();
    let serve = move |answer: String| {
        let mut socket = BufReader::new(listener.accept().unwrap().0);
        let mut request = String::new();
        while socket.read_line(&mut request).unwrap() > "\r\n".len() {}
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
        let length = length.map_or(0, |length| length.parse().unwrap());
        socket.by_ref().take(length).read_to_string(&mut request).unwrap();
        socket.get_mut().write_all(answer.as_bytes()).unwrap();
        request
    };
    (url, std::thread::spawn(|| answers.map(serve)))
}

#[tokio::test]
async fn a_post_has_its_json_and_its_token_without_the_end_of_the_line() {
    let (url, daemon) = daemon([answer(200, "done")]);
    let request = Request::post(url, "{}".to_owned()).token("secret\n");
    assert!(!format!("{request:?}").contains("secret"));
    assert_eq!(request.send(TIMEOUT).await.unwrap().body, "done");
    let [request] = daemon.join().unwrap();
    for part in [
        "POST /v1/status ",
        "authorization: Bearer secret\r\n",
        "content-type: application/json\r\n",
        "\r\n\r\n{}",
    ] {
        assert!(request.contains(part), "{request}");
    }
}

#[test]
fn a_token_on_demand_goes_only_to_a_daemon_that_asks_for_it() {
    let (url, daemon) = daemon([answer(403, ""), answer(401, ""), answer(200, "")]);
    let request = Request::get(url).token_on_demand("secret");
    assert_eq!(request.send_blocking(TIMEOUT).unwrap().status, 403);
    assert_eq!(request.send_blocking(TIMEOUT).unwrap().status, 200);
    let with_token = daemon.join().unwrap().map(|request| request.contains("Bearer secret"));
    assert_eq!(with_token, [false, false, true]);
}

#[test]
fn a_refusal_is_an_error_only_for_who_asks() {
    let (url, _daemon) = daemon([answer(503, "starting")]);
    let reply = Request::get(url).send_blocking(TIMEOUT).unwrap();
    assert!(!reply.is_success());
    assert_eq!(reply.body, "starting");
    assert_eq!(reply.status_text(), "503 Service Unavailable");
    assert_eq!(reply.error_for_status().unwrap_err().to_string(), "http status: 503");
}

#[test]
fn the_limit_of_a_body_does_not_hold_for_lines() {
    let (url, _daemon) = daemon([answer(200, "one\nseventeen\n"), answer(200, "one\nseventeen\n")]);
    let request = Request::get(url).body_bytes_max(8);
    let whole = request.send_blocking(TIMEOUT);
    assert!(matches!(whole, Err(Error::Transport(ureq::Error::BodyExceedsLimit(8)))));
    let lines: Result<Vec<_>, _> = request.open(TIMEOUT).unwrap().lines(8).collect();
    assert_eq!(lines.unwrap(), ["one\n", "seventee", "n\n"]);
}

#[test]
fn an_answer_that_breaks_off_ends_its_lines_with_an_error() {
    let (url, _daemon) = daemon([answer(200, "one\ntwo\n").replace("two\n", "")]);
    let mut lines = Request::get(url).open(TIMEOUT).unwrap().lines(8);
    assert_eq!(lines.next().unwrap().unwrap(), "one\n");
    assert!(matches!(lines.next(), Some(Err(Error::Line(_)))));
}

#[test]
fn a_silent_daemon_runs_into_the_timeout() {
    let (_listener, url) = listen();
    let error = Request::get(url).send_blocking(Duration::from_millis(20)).unwrap_err();
    assert_eq!(error.to_string(), "timeout: global");
}
