use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use super::*;

#[tokio::test]
async fn a_lapsed_gate_holds_requests_and_a_shut_one_drops_answers() {
    let (gate, (near, mut server)) = (Gate::new(1, 1), duplex(8));
    let mut client = Arc::clone(&gate).admit(Box::new(near)).unwrap();
    gate.hold_until(Instant::now());
    assert!(client.write_u8(1).now_or_never().is_none());
    gate.hold_until(Instant::now() + Duration::from_secs(3600));
    client.write_u8(2).await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), 2);
    server.write_u8(3).await.unwrap();
    gate.shut();
    assert!(client.read_u8().await.is_err());
    drop(client);
    assert_eq!(*gate.connections().borrow(), 0);
}
