use std::sync::Arc;
use std::time::Duration;

use weft_capabilities::MemoryKeyValue;
use weft_provider::{Auth, Backend, Settings};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = vec!["nats://127.0.0.1:4222".to_owned()];
    let mut settings = Settings::new(servers, "prod", "default/shop/carts");
    settings.auth = Auth::Credentials("carts.creds".into());

    // Replace this store with your own implementation of `weft_capabilities::KeyValue`.
    let store = Arc::new(MemoryKeyValue::default());
    let running = weft_provider::serve(&settings, Backend::KeyValue(store)).await?;

    tokio::signal::ctrl_c().await?;
    running.stop(Duration::from_secs(10)).await;
    Ok(())
}
