//! Old recordings in object storage, on MinIO.

mod slow {
    use crate::backups::{IDENTITY, RECIPIENT, back_up, expect_failure, expect_success};
    use crate::fixture::{BUCKET, Fixture, replace_in_file};
    use crate::harness::{TestCluster, output_text, wait_until};
    use crate::minio::{MinioServer, credentials, manual_code_block};
    use crate::restores::{archive_files, create_service_account, restore_region, start_restored, wipe_node};
    use crate::settings::append_to_file;
    use reqwest::Method;
    use serde_json::json;
    use std::fs;

    const PAGE: &str = "object-storage.md";
    const EU: [&str; 3] = ["eu-1", "eu-2", "eu-3"];

    async fn start_with_object_store(regions: &[&str], nodes: &str, has_backups: bool) -> (Fixture, MinioServer) {
        let minio = MinioServer::start((PAGE, "## Prepare the store")).await;
        let section = manual_code_block((PAGE, "## Turn it on"), "toml");
        let section = section.replace("https://s3.example.com", &format!("http://{}", minio.address));
        let configure = |cluster: &TestCluster| {
            fs::create_dir_all(cluster.path("backups")).unwrap();
            fs::write(cluster.path("backup.key"), IDENTITY).unwrap();
            for (_, node) in cluster.description.nodes() {
                let secrets = cluster.path(&format!("nodes/{}/secrets", node.name));
                fs::create_dir_all(&secrets).unwrap();
                fs::write(format!("{secrets}/object-storage.credentials"), credentials()).unwrap();
                let backup = format!("\n[backup]\nto = {:?}\nrecipients = [{RECIPIENT:?}]\n", cluster.path("backups"));
                append_to_file(
                    &cluster.config_path(&node.name),
                    &format!("\n{section}{}", if has_backups { &backup } else { "" }),
                );
            }
        };
        let cluster =
            TestCluster::start_configured(&["--regions", &regions.join(","), "--nodes", nodes], configure).await;
        let fixture = Fixture::new(cluster, regions).await;
        fixture.owner.patch(BUCKET, json!({"move_out_days": 0})).await.assert_status(200);
        (fixture, minio)
    }

    fn list_objects(minio: &MinioServer, region: &str) -> Vec<String> {
        let listing = expect_success(&minio.sh("mc find vault/old-recordings"));
        listing.lines().filter(|line| line.contains(&format!("/{region}/"))).map(str::to_owned).collect()
    }

    /// Waits until each node has so many files, and so many stubs.
    async fn wait_for_files(fixture: &Fixture, nodes: &[&str], files: usize, stubs: usize) {
        for node in nodes {
            let count =
                |is_stub| fixture.recording_files(node).iter().filter(|path| path.is_symlink() == is_stub).count();
            let condition = format!("{node} has {files} files and {stubs} stubs");
            wait_until(&condition, async || ([count(false), count(true)] == [files, stubs]).then_some(())).await;
        }
    }

    async fn wait_for_status(fixture: &Fixture, text: &str) {
        let has_text = async || {
            let status = output_text(&fixture.run("status"));
            status.lines().filter(|line| line.contains("files")).for_each(|line| eprintln!("{line}"));
            status.contains(text).then_some(())
        };
        wait_until(text, has_text).await;
    }

    fn content_path(name: &str) -> String {
        format!("{BUCKET}/recording/content?name={name}")
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_recordings_survive_outage_disk_loss_and_restore() {
        let (mut fixture, minio) = start_with_object_store(&["eu"], "3", true).await;
        for name in ["first", "second", "third"] {
            fixture.write_sample("eu-1", name).await;
        }
        back_up(&fixture.cluster, &fixture.admin);
        wait_for_files(&fixture, &EU, 0, 3).await;
        let tail = fixture.app_client("eu-2").get(&format!("{}&offset=69999", content_path("first"))).await;
        assert!(tail.assert_status(200).json()["content"] == "UklG".repeat(50_000 - 69_999 / 3));

        let signal = |name: &str| expect_success(&minio.sh(&format!("kill -{name} {}", minio.process.id())));
        signal("STOP");
        fixture.app_client("eu-1").get(&content_path("first")).await.assert_status(503);
        wait_for_status(&fixture, "the object store fails").await;
        fixture.app_client("eu-1").delete(&format!("{BUCKET}/recording?name=third")).await.assert_status(200);
        signal("CONT");
        fixture.wait_for_sample("eu-1", "first").await;
        wait_for_files(&fixture, &EU, 0, 2).await;
        assert_eq!(list_objects(&minio, "eu").len(), 2);

        wipe_node(&mut fixture.cluster, "eu-3");
        fixture.cluster.spawn("eu-3", &["--rejoin"]);
        fixture.cluster.wait_ready("eu-3").await;
        wait_for_files(&fixture, &["eu-3"], 0, 2).await;

        back_up(&fixture.cluster, &fixture.admin);
        EU.iter().for_each(|node| wipe_node(&mut fixture.cluster, node));
        expect_success(&minio.sh(&format!("echo other | mc pipe {}", list_objects(&minio, "eu")[0])));
        expect_success(&restore_region(&fixture.cluster, "eu-1", &[]));
        wait_for_files(&fixture, &["eu-1"], 0, 2).await;
        start_restored(&mut fixture.cluster, &EU).await;
        wait_for_files(&fixture, &EU, 0, 2).await;
        for name in ["first", "second"] {
            fixture.wait_for_sample("eu-3", name).await;
        }

        for node in EU {
            replace_in_file(
                &fixture.cluster.config_path(node),
                "[object_storage]\n",
                "[object_storage]\nbring_back = true\n",
            );
            fixture.cluster.stop(node).await;
            fixture.cluster.restart(node).await;
        }
        wait_for_files(&fixture, &EU, 2, 0).await;
        wait_until("the store is empty", async || list_objects(&minio, "eu").is_empty().then_some(())).await;
        drop(minio);
        fixture.wait_for_sample("eu-2", "second").await;
        fixture.cluster.assert_no_panic();
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_search_never_silently_omits_archived_events() {
        /// The archive writes files at once when it has this many events.
        const EVENTS: u64 = 50_000;
        let (mut fixture, minio) = start_with_object_store(&["eu"], "3", true).await;
        for node in EU {
            replace_in_file(
                &fixture.cluster.config_path(node),
                "[object_storage]\n",
                "[object_storage]\narchive_move_out_days = 0\n",
            );
            fixture.cluster.stop(node).await;
            fixture.cluster.restart(node).await;
        }
        let soc =
            create_service_account(&fixture.cluster, &fixture.admin, "collector", "platform", json!({"role": "soc"}))
                .await
                .remove(0);
        let earlier = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() - 3 * 3_600;
        // Equal requests with a time would count as retries.
        for batch in 0..EVENTS / 1_000 {
            let events = format!("{}\n", json!({"message": "marked", "time": earlier, "batch": batch})).repeat(1_000);
            soc.request(Method::POST, "/v1/events")
                .body("application/x-ndjson", events)
                .send()
                .await
                .assert_status(202);
        }
        let search = json!({"sql": "SELECT count(*) AS n FROM events WHERE message = 'marked'", "wait_ms": 20_000});
        let count = async || soc.post("/v1/events/search", search.clone()).await;
        let wait_for_all_events = async || {
            wait_until("a search finds all", async || (count().await.json()["rows"][0]["n"] == EVENTS).then_some(()))
                .await
        };
        let stubs = |cluster: &TestCluster| {
            Vec::from_iter(archive_files(cluster, "eu-1").into_iter().filter(|path| path.is_symlink()))
        };
        wait_until("files are written", async || archive_files(&fixture.cluster, "eu-1").pop()).await;
        assert!(stubs(&fixture.cluster).is_empty(), "no backup has them");
        expect_success(&fixture.run("backup now --full"));
        // A name has the number of events, and the files of the audit logs have few.
        let is_large = |path: &std::path::PathBuf| path.file_name().unwrap().to_str().unwrap()[16..24] > *"00001000";
        let stub =
            wait_until("the events have moved", async || stubs(&fixture.cluster).into_iter().find(is_large)).await;
        for node in EU {
            let is_same = |path: &std::path::PathBuf| path.file_name() == stub.file_name() && path.is_symlink();
            wait_until("each node has a stub", async || {
                archive_files(&fixture.cluster, node).into_iter().find(is_same)
            })
            .await;
        }
        wait_for_all_events().await;

        let signal = |name: &str| expect_success(&minio.sh(&format!("kill -{name} {}", minio.process.id())));
        signal("STOP");
        count().await.assert_status(503);
        signal("CONT");
        wait_for_all_events().await;

        let name = stub.file_name().unwrap().to_str().unwrap();
        let object = expect_success(&minio.sh(&format!("mc find vault/old-recordings --name {name}")));
        expect_success(&minio.sh(&format!("mc rm {}", object.trim())));
        assert!(count().await.assert_status(503).text.contains(name));
        wait_for_status(&fixture, "are lost or damaged").await;
        wait_for_status(&fixture, "`holdfast restore events`").await;
        let accepted = fixture.run("tenants accept-loss platform --yes");
        expect_success(&accepted);
        let events = u32::from_str_radix(&name[16..24], 16).unwrap().to_string();
        let names_file = |line: &str| line.contains(&name[..32]) && line.contains("platform") && line.contains(&events);
        assert!(output_text(&accepted).lines().any(names_file), "{}", output_text(&accepted));
        let job = count().await.assert_status(200).json();
        assert!(job["rows"][0]["n"].as_u64() < Some(EVENTS) && job["broken"].to_string().contains("accepted"), "{job}");
        wait_for_status(&fixture, "damaged or given up").await;
        let is_accepted = async || (!output_text(&fixture.run("status")).contains("are lost")).then_some(());
        wait_until("the accepted loss is no longer critical", is_accepted).await;

        let path = format!("/v1/restores/events/{}/content", &name[..32]);
        soc.get("/v1/restores/events").await.assert_status(403);
        soc.put(&path, json!({})).await.assert_status(403);
        fixture.admin.put(&path, json!({})).await.assert_status(422);
        let config = fixture.cluster.config_path("eu-1");
        let key = fixture.cluster.path("backup.key");
        let restore_events = format!("restore events --config {config} --identity {key}");
        // The new leader has yet to check its files, which the command waits for.
        EU.iter().for_each(|node| fixture.cluster.kill(node));
        EU.iter().for_each(|node| fixture.cluster.spawn(node, &[]));
        for node in EU {
            fixture.cluster.wait_ready(node).await;
        }
        assert!(expect_success(&fixture.run(&restore_events)).lines().any(names_file));
        assert_eq!(count().await.assert_status(200).json()["rows"][0]["n"], EVENTS);
        let is_recovered = async || {
            let status = output_text(&fixture.run("status"));
            (stub.is_symlink() && !status.contains("are lost") && !status.contains("given up")).then_some(())
        };
        wait_until("the file has moved out again, and nothing counts as lost", is_recovered).await;
        assert!(expect_success(&fixture.run(&restore_events)).starts_with("No file"));

        EU.iter().for_each(|node| wipe_node(&mut fixture.cluster, node));
        expect_success(&restore_region(&fixture.cluster, "eu-1", &[]));
        start_restored(&mut fixture.cluster, &EU).await;
        wait_for_all_events().await;
        fixture.cluster.assert_no_panic();
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_lost_object_is_repaired_from_other_region() {
        let (fixture, minio) = start_with_object_store(&["eu", "us"], "1", false).await;
        for name in ["first", "second"] {
            fixture.write_sample("eu-1", name).await;
        }
        wait_for_files(&fixture, &["eu-1", "us-1"], 0, 2).await;
        let eu_objects = list_objects(&minio, "eu");
        let bytes = || Vec::from_iter(eu_objects.iter().map(|object| minio.sh(&format!("mc cat {object}")).stdout));
        let before = bytes();
        expect_success(&minio.sh(&format!("mc rm {}; echo short | mc pipe {}", eu_objects[0], eu_objects[1])));
        for name in ["first", "second"] {
            assert!(
                fixture.app_client("eu-1").get(&content_path(name)).await.assert_status(200).json()["content"]
                    == "UklG".repeat(50_000)
            );
        }
        wait_until("the objects are back", async || (bytes() == before).then_some(())).await;
        wait_for_files(&fixture, &["eu-1"], 0, 2).await;
        fixture.cluster.assert_no_panic();
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn unreplicated_recording_moves_to_minio_only_after_backup() {
        let (mut fixture, minio) = start_with_object_store(&["eu"], "1", false).await;
        fixture.write_sample("eu-1", "only").await;
        // Each pass takes five seconds, and shows no sign of a file that it has left alone.
        tokio::time::sleep(std::time::Duration::from_secs(12)).await;
        wait_for_files(&fixture, &["eu-1"], 1, 0).await;
        assert_eq!(list_objects(&minio, "eu"), [""; 0]);

        let config = fixture.cluster.config_path("eu-1");
        append_to_file(
            &config,
            &format!("\n[backup]\nto = {:?}\nrecipients = [{RECIPIENT:?}]\n", fixture.cluster.path("backups")),
        );
        fixture.cluster.stop("eu-1").await;
        fixture.cluster.restart("eu-1").await;
        back_up(&fixture.cluster, &fixture.admin);
        wait_for_files(&fixture, &["eu-1"], 0, 1).await;

        // A wrong prefix looks like the loss of all objects, and nothing of it may last.
        for (from, to, text) in [
            ("/holdfast\"", "/holdfast/new\"", "are lost or damaged"),
            ("/holdfast/new\"", "/holdfast\"", "1 of its files are in"),
        ] {
            fixture.cluster.stop("eu-1").await;
            replace_in_file(&config, from, to);
            fixture.cluster.restart("eu-1").await;
            wait_for_status(&fixture, text).await;
            fixture.app_client("eu-1").get(&content_path("only")).await.assert_status(if to.contains("new") {
                503
            } else {
                200
            });
        }

        expect_success(&fixture.run("settings import"));
        let folder = fixture.cluster.path("pulled");
        expect_success(&fixture.run(&format!("settings pull {folder}")));
        let file = format!("{folder}/settings.toml");
        let pulled = fs::read_to_string(&file).unwrap();
        let mut settings: toml::Table = pulled.parse().unwrap();
        settings.remove("object_storage").expect("it was imported");
        for (text, message) in [
            (pulled.replace("/holdfast\"", "/holdfast/new\""), "lacks the recordings"),
            (pulled.replace("s3://old-", "s3://other-"), "AccessDenied"),
            (settings.to_string(), "bring_back"),
        ] {
            fs::write(&file, text).unwrap();
            expect_failure(&fixture.run(&format!("settings push {folder}")), message);
        }
        fixture.cluster.assert_no_panic();
    }
}
