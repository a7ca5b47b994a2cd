use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use super::*;

#[tokio::test]
async fn a_command_that_takes_too_long_leaves_no_process() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let command = format!("bash -c 'exec 3</dev/tcp/127.0.0.1/{port}; sleep 1000; :'; :");
    let mut held = None;
    let connected = async { held = Some(listener.accept().await.unwrap().0) };
    let error = run(&command, "n1", connected).await.unwrap_err();
    assert!(error.to_string().contains("has not ended within"), "{error}");
    let mut held = held.unwrap();
    let closed = tokio::time::timeout(Duration::from_secs(60), held.read(&mut [0])).await;
    assert_eq!(closed.unwrap().unwrap(), 0);
}
