//! Uploads through a real ClamAV daemon, with signatures of this test's own.

use super::*;

/// Starts a daemon with these limits, whose socket is `clamd` in the folder.
fn start_daemon(folder: &std::path::Path, limits: &str) -> tokio::process::Child {
    let root = folder.display();
    // The second signature matches only at the beginning of a file, as ClamAV's own does.
    let signatures = [("*", "forbidden tune"), ("0", "X5O!P%@AP")]
        .map(|(at, text)| format!("Made.Up:0:{at}:{}\n", hex::encode(text)));
    std::fs::write(folder.join("own.ndb"), signatures.concat()).unwrap();
    let config = format!("Foreground yes\nLocalSocket {root}/clamd\nDatabaseDirectory {root}\n{limits}\n");
    std::fs::write(folder.join("conf"), config).unwrap();
    let mut command = tokio::process::Command::new("/usr/sbin/clamd");
    command.arg(format!("--config-file={root}/conf")).stdout(std::process::Stdio::null()).kill_on_drop(true);
    command.spawn().expect("./dev test installs clamav-daemon")
}

#[tokio::test]
async fn a_scanner_that_passes_large_files_unread_fails_its_test() {
    let folder = tempfile::tempdir().unwrap();
    let pbx = Exchange::start(1, BucketSettings::default()).await;
    pbx.topic(0).scanner_socket.set(folder.path().join("clamd")).unwrap();
    for (limits, finding) in [
        ("MaxFileSize 25M", "26 MiB pass unread"),
        ("MaxFileSize 25M\nAlertExceedsMax yes", "no large file unread"),
        ("MaxFileSize 30M", "no large file unread"),
    ] {
        let mut daemon = start_daemon(folder.path(), &format!("StreamMaxLength 30M\n{limits}"));
        let verdict = async || {
            let (Ok(text) | Err(text)) = pbx.topic(0).test_scanner().await;
            (!text.contains("no verdict")).then_some(text)
        };
        let found = until("the scanner gives a verdict", verdict).await;
        assert!(found.contains(finding), "{limits}: {found}");
        daemon.kill().await.unwrap();
    }
    pbx.stop().await;
}

#[tokio::test]
async fn only_uploads_that_the_scanner_has_cleared_become_versions() {
    let folder = tempfile::tempdir().unwrap();
    let mut daemon = start_daemon(folder.path(), "StreamMaxLength 6M");
    let socket = folder.path().join("clamd");
    let pbx = Exchange::start(1, BucketSettings::default()).await;
    let topic = pbx.topic(0);
    let who = &pbx.agents[0];
    let bucket = pbx.open(0, Action::RecordWrite).await;
    assert!(topic.test_scanner().await.is_err());
    topic.scanner_socket.set(socket).unwrap();
    until("the scanner finds the test file", async || topic.test_scanner().await.ok()).await;
    let refusal = async |bytes: &[u8]| {
        topic
            .put_object(who, &bucket, named("call"), &Precondition::Unconditional, pbx.send(&bucket, bytes).await)
            .await
            .unwrap_err()
            .to_string()
    };
    pbx.put(named("call"), b"a harmless tune").await;
    assert!(refusal(b"a forbidden tune").await.contains("found Made.Up"));
    assert!(refusal(&vec![1; 8 << 20]).await.contains("StreamMaxLength"));

    let upload = topic.create_upload(who, &bucket, named("call")).await.unwrap();
    let mut listed = Vec::new();
    for (number, bytes) in [(1, [&vec![1; 5 << 20], &b"forbidden"[..]].concat()), (2, b" tune".to_vec())] {
        let part = topic.put_part(who, &bucket, (&upload, number), None, pbx.send(&bucket, &bytes).await).await;
        listed.push((number, hex::encode(part.unwrap().md5)));
    }
    let parts = topic.prepare_completion(&bucket, "call", &upload.id.to_string(), &listed).await.unwrap();
    let whole = topic.complete_upload(who, &bucket, parts, None, &Precondition::Unconditional).await;
    assert!(whole.unwrap_err().to_string().contains("found Made.Up"));

    daemon.kill().await.unwrap();
    assert!(
        topic.test_scanner().await.is_err()
            && matches!(
                topic
                    .put_object(
                        who,
                        &bucket,
                        named("call"),
                        &Precondition::Unconditional,
                        pbx.send(&bucket, b"x").await
                    )
                    .await,
                Err(Error::Problem(api::Problem::Unavailable { .. }))
            )
    );
    assert_eq!(pbx.get(0, "call").await.unwrap(), b"a harmless tune");
    pbx.stop().await;
}
