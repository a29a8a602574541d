//! See `test_key_changes.py`.

use std::time::Duration;

use zookeeper_client::{Acls, Client, CreateMode, Error};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let server = std::env::args().nth(1).expect("the server's address");
    let client = Client::connector()
        .with_session_timeout(Duration::from_secs(40))
        .connect(&server)
        .await?;
    let options = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
    client.create("/held", b"", &options).await?;
    loop {
        let _ = client.set_data("/held", b"", None).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
