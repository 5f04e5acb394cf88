//! Writes a record over TLS with a login: `cargo run --example secure -- localhost:9092 client.properties`.
//!
//! Without the file, the program trusts `ca.pem`, and logs in as `alice` with the password in `KAFKA_PASSWORD`.

use millrace_client::{ClientError, ProducerConfig, ProducerRecord, Result, Sasl, Security, Tls};

#[tokio::main]
async fn main() -> Result<()> {
    let bootstrap = std::env::args().nth(1).unwrap_or_else(|| "localhost:9092".to_owned());
    let security = match std::env::args().nth(2) {
        Some(file) => Security::from_file(file)?,
        None => {
            let password = std::env::var("KAFKA_PASSWORD").unwrap_or_default();
            Security::new().with_tls(Tls::new().ca_file("ca.pem")).with_sasl(Sasl::scram_sha_512("alice", password))
        }
    };
    match write(&bootstrap, &security).await {
        Ok(offset) => println!("written at offset {offset}"),
        Err(error @ ClientError::Security { .. }) => eprintln!("check the certificates and the login: {error}"),
        Err(error) if error.is_unauthorized() => eprintln!("ask an administrator for an ACL: {error}"),
        Err(error) => return Err(error),
    }
    Ok(())
}

async fn write(bootstrap: &str, security: &Security) -> Result<i64> {
    let producer = security.secure(ProducerConfig::new(bootstrap)).connect().await?;
    let written = producer.send(ProducerRecord::to("greetings").value("hello")).await?.await?;
    producer.close().await?;
    Ok(written.offset)
}
