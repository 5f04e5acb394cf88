//! Commands that use the client, with slow connections and deleted records.

use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::common::program;

/// Returns the standard output and the standard error of a command that succeeds.
async fn output(line: &str, bootstrap: &str) -> [String; 2] {
    let mut command = program();
    command.args(line.split(' ')).args(["--timeout", "90", "--bootstrap", bootstrap]);
    let output = within(tokio::task::spawn_blocking(move || command.output())).await.unwrap().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
}

#[tokio::test]
async fn the_timeout_applies_to_each_connection_of_a_command() {
    let stage = Stage::with(1, 1).await;
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = relay.local_addr().unwrap().to_string();
    let broker = stage.bootstrap.clone();
    tokio::spawn(async move {
        while let Ok((mut from, _)) = relay.accept().await {
            let mut to = TcpStream::connect(broker.split(',').next().unwrap()).await.unwrap();
            tokio::spawn(async move {
                // A client waits 2.5 seconds by default.
                sleep(ms(3_000)).await;
                tokio::io::copy_bidirectional(&mut from, &mut to).await
            });
        }
    });
    let [printed, _] = output(&format!("consume {0} -g {0} -b -n 1 -f %o", stage.name), &address).await;
    assert_eq!((printed.as_str(), stage.committed().await), ("0", 1));
    if stage.own.is_some() {
        output("cluster status", &address).await;
    }
}

#[tokio::test]
async fn consume_names_the_deleted_records_and_reads_the_rest() {
    let stage = Stage::with(1, 10).await;
    let line = format!("consume {0} -g {0} -n 1 -f %o", stage.name);
    output(&format!("{line} -b"), &stage.bootstrap).await;
    stage.admin.delete_records(&[(stage.partition(0), 4)].into()).await.unwrap().remove(0).1.unwrap();
    let [printed, errors] = output(&line, &stage.bootstrap).await;
    assert!(printed == "4" && errors.contains("offset 4 instead of 1"), "{printed} {errors}");
}
