//! The example of the README. It needs the variables that `holdfast dev` prints, and runs until it is interrupted.

use holdfast_client::{Cluster, Error, Find, Kind, Update};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Contact {
    name: String,
    city: String,
}

/// Keeps a contact and reports all changes.
pub async fn keep(cluster: &Cluster) -> Result<(), Error> {
    let book = cluster.table("acme", "contacts");
    let position = book.position().await?;

    let anna = Contact { name: "Anna".into(), city: "Basel".into() };
    match book.create("c-10", &anna).await {
        Err(error) if error.kind() == Some(Kind::PreconditionFailed) => println!("she is there already"),
        created => drop(created?),
    }
    book.update("c-10", Update::new().set("city", "Bern").add("visits", 1)).await?;

    let mut found = book.find(Find::all().field("city", "Bern")); // needs an index on city
    while let Some(record) = found.next().await? {
        let contact: Contact = record.read()?;
        println!("{} is {}", record.key, contact.name);
    }

    let report = cluster.sql_with("acme", "SELECT count(*) FROM contacts WHERE city = $1", ["Bern"], None).await?;
    println!("{} in Bern", report.rows[0][0]);

    let mut changes = book.follow(position);
    loop {
        let change = changes.next().await?; // as they happen, for ever
        println!("{} is now {:?}", change.key, change.record);
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    keep(&holdfast_client::connect()?.typed()).await
}
