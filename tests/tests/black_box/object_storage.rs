//! Old recordings in object storage, on MinIO.

mod slow {
    use crate::backups::{IDENTITY, RECIPIENT, back_up, done, fails};
    use crate::bed::{Bed, said, until};
    use crate::minio::{Vault, credentials, recipe};
    use crate::restores::{archive_files, destroy, program, restore, start};
    use crate::settings::append;
    use crate::site::{BUCKET, Site, edit};
    use reqwest::Method;
    use serde_json::json;
    use std::fs;

    const PAGE: &str = "object-storage.md";
    const EU: [&str; 3] = ["eu-1", "eu-2", "eu-3"];

    async fn site(regions: &[&str], nodes: &str, has_backups: bool) -> (Site, Vault) {
        let vault = Vault::start((PAGE, "## Prepare the store")).await;
        let section = recipe((PAGE, "## Turn it on"), "toml");
        let section = section.replace("https://s3.example.com", &format!("http://{}", vault.address));
        let configure = |bed: &Bed| {
            fs::create_dir_all(bed.path("backups")).unwrap();
            fs::write(bed.path("backup.key"), IDENTITY).unwrap();
            for (_, node) in bed.cluster.nodes() {
                let secrets = bed.path(&format!("nodes/{}/secrets", node.name));
                fs::create_dir_all(&secrets).unwrap();
                fs::write(format!("{secrets}/object-storage.credentials"), credentials()).unwrap();
                let backup = format!("\n[backup]\nto = {:?}\nrecipients = [{RECIPIENT:?}]\n", bed.path("backups"));
                append(&bed.config(&node.name), &format!("\n{section}{}", if has_backups { &backup } else { "" }));
            }
        };
        let bed = Bed::start_changed(&["--regions", &regions.join(","), "--nodes", nodes], configure).await;
        let site = Site::on(bed, regions).await;
        site.owner.patch(BUCKET, json!({"move_out_days": 0})).await.is(200);
        (site, vault)
    }

    fn objects(vault: &Vault, region: &str) -> Vec<String> {
        let all = done(&vault.sh("mc find vault/old-recordings"));
        all.lines().filter(|line| line.contains(&format!("/{region}/"))).map(str::to_owned).collect()
    }

    /// Waits until each node has so many files, and so many stubs.
    async fn has(site: &Site, nodes: &[&str], files: usize, stubs: usize) {
        for node in nodes {
            let count = |is_stub| site.recordings(node).iter().filter(|path| path.is_symlink() == is_stub).count();
            let what = format!("{node} has {files} files and {stubs} stubs");
            until(&what, async || ([count(false), count(true)] == [files, stubs]).then_some(())).await;
        }
    }

    async fn status_says(site: &Site, text: &str) {
        let says = async || {
            let status = said(&site.run("status"));
            status.lines().filter(|line| line.contains("files")).for_each(|line| eprintln!("{line}"));
            status.contains(text).then_some(())
        };
        until(text, says).await;
    }

    fn content(name: &str) -> String {
        format!("{BUCKET}/recording/content?name={name}")
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_old_recordings_survive_an_outage_a_lost_disk_and_a_restore() {
        let (mut site, vault) = site(&["eu"], "3", true).await;
        for name in ["first", "second", "third"] {
            site.write("eu-1", name).await;
        }
        back_up(&site.bed, &site.admin);
        has(&site, &EU, 0, 3).await;
        let rest = site.app("eu-2").get(&format!("{}&offset=69999", content("first"))).await;
        assert!(rest.is(200).json()["content"] == "UklG".repeat(50_000 - 69_999 / 3));

        let signal = |name: &str| done(&vault.sh(&format!("kill -{name} {}", vault.server.id())));
        signal("STOP");
        site.app("eu-1").get(&content("first")).await.is(503);
        status_says(&site, "the object store fails").await;
        site.app("eu-1").delete(&format!("{BUCKET}/recording?name=third")).await.is(200);
        signal("CONT");
        site.has("eu-1", "first").await;
        has(&site, &EU, 0, 2).await;
        assert_eq!(objects(&vault, "eu").len(), 2);

        destroy(&mut site.bed, "eu-3");
        site.bed.spawn("eu-3", &["--rejoin"]);
        site.bed.ready("eu-3").await;
        has(&site, &["eu-3"], 0, 2).await;

        back_up(&site.bed, &site.admin);
        EU.iter().for_each(|node| destroy(&mut site.bed, node));
        done(&vault.sh(&format!("echo other | mc pipe {}", objects(&vault, "eu")[0])));
        done(&restore(&site.bed, "eu-1", &[]));
        has(&site, &["eu-1"], 0, 2).await;
        start(&mut site.bed, &EU).await;
        has(&site, &EU, 0, 2).await;
        for name in ["first", "second"] {
            site.has("eu-3", name).await;
        }

        for node in EU {
            edit(&site.bed.config(node), "[object_storage]\n", "[object_storage]\nbring_back = true\n");
            site.bed.stop(node).await;
            site.bed.restart(node).await;
        }
        has(&site, &EU, 2, 0).await;
        until("the store is empty", async || objects(&vault, "eu").is_empty().then_some(())).await;
        drop(vault);
        site.has("eu-2", "second").await;
        site.bed.assert_no_panic();
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_archived_events_are_searched_in_the_store_and_never_left_out() {
        /// The archive writes files at once when it has this many events.
        const EVENTS: u64 = 50_000;
        let (mut site, vault) = site(&["eu"], "3", true).await;
        for node in EU {
            edit(&site.bed.config(node), "[object_storage]\n", "[object_storage]\narchive_move_out_days = 0\n");
            site.bed.stop(node).await;
            site.bed.restart(node).await;
        }
        let soc = program(&site.bed, &site.admin, "collector", "platform", json!({"role": "soc"})).await.remove(0);
        let earlier = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() - 3 * 3_600;
        // Equal requests with a time would count as retries.
        for batch in 0..EVENTS / 1_000 {
            let events = format!("{}\n", json!({"message": "marked", "time": earlier, "batch": batch})).repeat(1_000);
            soc.ask(Method::POST, "/v1/events").body("application/x-ndjson", events).send().await.is(202);
        }
        let search = json!({"sql": "SELECT count(*) AS n FROM events WHERE message = 'marked'", "wait_ms": 20_000});
        let count = async || soc.post("/v1/events/search", search.clone()).await;
        let has_all = async || {
            until("a search finds all", async || (count().await.json()["rows"][0]["n"] == EVENTS).then_some(())).await
        };
        let stubs = |bed: &Bed| Vec::from_iter(archive_files(bed, "eu-1").into_iter().filter(|path| path.is_symlink()));
        until("files are written", async || archive_files(&site.bed, "eu-1").pop()).await;
        assert!(stubs(&site.bed).is_empty(), "no backup has them");
        done(&site.run("backup now --full"));
        // A name has the number of events, and the files of the audit logs have few.
        let is_large = |path: &std::path::PathBuf| path.file_name().unwrap().to_str().unwrap()[16..24] > *"00001000";
        let stub = until("the events have moved", async || stubs(&site.bed).into_iter().find(is_large)).await;
        for node in EU {
            let is_same = |path: &std::path::PathBuf| path.file_name() == stub.file_name() && path.is_symlink();
            until("each node has a stub", async || archive_files(&site.bed, node).into_iter().find(is_same)).await;
        }
        has_all().await;

        let signal = |name: &str| done(&vault.sh(&format!("kill -{name} {}", vault.server.id())));
        signal("STOP");
        count().await.is(503);
        signal("CONT");
        has_all().await;

        let name = stub.file_name().unwrap().to_str().unwrap();
        let object = done(&vault.sh(&format!("mc find vault/old-recordings --name {name}")));
        done(&vault.sh(&format!("mc rm {}", object.trim())));
        assert!(count().await.is(503).text.contains(name));
        status_says(&site, "are lost or damaged").await;
        status_says(&site, "`holdfast restore events`").await;
        let accepted = site.run("tenants accept-loss platform --yes");
        done(&accepted);
        let events = u32::from_str_radix(&name[16..24], 16).unwrap().to_string();
        let describes = |line: &str| line.contains(&name[..32]) && line.contains("platform") && line.contains(&events);
        assert!(said(&accepted).lines().any(describes), "{}", said(&accepted));
        let job = count().await.is(200).json();
        assert!(job["rows"][0]["n"].as_u64() < Some(EVENTS) && job["broken"].to_string().contains("accepted"), "{job}");
        status_says(&site, "damaged or given up").await;
        let is_accepted = async || (!said(&site.run("status")).contains("are lost")).then_some(());
        until("the accepted loss is no longer critical", is_accepted).await;

        let path = format!("/v1/restores/events/{}/content", &name[..32]);
        soc.get("/v1/restores/events").await.is(403);
        soc.put(&path, json!({})).await.is(403);
        site.admin.put(&path, json!({})).await.is(422);
        let config = site.bed.config("eu-1");
        let key = site.bed.path("backup.key");
        let restore_events = format!("restore events --config {config} --identity {key}");
        // The new leader has yet to check its files, which the command waits for.
        EU.iter().for_each(|node| site.bed.kill(node));
        EU.iter().for_each(|node| site.bed.spawn(node, &[]));
        for node in EU {
            site.bed.ready(node).await;
        }
        assert!(done(&site.run(&restore_events)).lines().any(describes));
        assert_eq!(count().await.is(200).json()["rows"][0]["n"], EVENTS);
        let is_calm = async || {
            let status = said(&site.run("status"));
            (stub.is_symlink() && !status.contains("are lost") && !status.contains("given up")).then_some(())
        };
        until("the file has moved out again, and nothing counts as lost", is_calm).await;
        assert!(done(&site.run(&restore_events)).starts_with("No file"));

        EU.iter().for_each(|node| destroy(&mut site.bed, node));
        done(&restore(&site.bed, "eu-1", &[]));
        start(&mut site.bed, &EU).await;
        has_all().await;
        site.bed.assert_no_panic();
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_another_region_replaces_a_lost_or_damaged_object() {
        let (site, vault) = site(&["eu", "us"], "1", false).await;
        for name in ["first", "second"] {
            site.write("eu-1", name).await;
        }
        has(&site, &["eu-1", "us-1"], 0, 2).await;
        let own = objects(&vault, "eu");
        let bytes = || Vec::from_iter(own.iter().map(|object| vault.sh(&format!("mc cat {object}")).stdout));
        let before = bytes();
        done(&vault.sh(&format!("mc rm {}; echo short | mc pipe {}", own[0], own[1])));
        for name in ["first", "second"] {
            assert!(site.app("eu-1").get(&content(name)).await.is(200).json()["content"] == "UklG".repeat(50_000));
        }
        until("the objects are back", async || (bytes() == before).then_some(())).await;
        has(&site, &["eu-1"], 0, 2).await;
        site.bed.assert_no_panic();
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_the_only_copy_moves_after_its_first_backup_and_its_loss_is_reported() {
        let (mut site, vault) = site(&["eu"], "1", false).await;
        site.write("eu-1", "only").await;
        // Each pass takes five seconds, and shows no sign of a file that it has left alone.
        tokio::time::sleep(std::time::Duration::from_secs(12)).await;
        has(&site, &["eu-1"], 1, 0).await;
        assert_eq!(objects(&vault, "eu"), [""; 0]);

        let config = site.bed.config("eu-1");
        append(&config, &format!("\n[backup]\nto = {:?}\nrecipients = [{RECIPIENT:?}]\n", site.bed.path("backups")));
        site.bed.stop("eu-1").await;
        site.bed.restart("eu-1").await;
        back_up(&site.bed, &site.admin);
        has(&site, &["eu-1"], 0, 1).await;

        // A wrong prefix looks like the loss of all objects, and nothing of it may last.
        for (from, to, text) in [
            ("/holdfast\"", "/holdfast/new\"", "are lost or damaged"),
            ("/holdfast/new\"", "/holdfast\"", "1 of its files are in"),
        ] {
            site.bed.stop("eu-1").await;
            edit(&config, from, to);
            site.bed.restart("eu-1").await;
            status_says(&site, text).await;
            site.app("eu-1").get(&content("only")).await.is(if to.contains("new") { 503 } else { 200 });
        }

        done(&site.run("settings import"));
        let folder = site.bed.path("pulled");
        done(&site.run(&format!("settings pull {folder}")));
        let file = format!("{folder}/settings.toml");
        let pulled = fs::read_to_string(&file).unwrap();
        let mut without: toml::Table = pulled.parse().unwrap();
        without.remove("object_storage").expect("it was imported");
        for (text, why) in [
            (pulled.replace("/holdfast\"", "/holdfast/new\""), "lacks the recordings"),
            (pulled.replace("s3://old-", "s3://other-"), "AccessDenied"),
            (without.to_string(), "bring_back"),
        ] {
            fs::write(&file, text).unwrap();
            fails(&site.run(&format!("settings push {folder}")), why);
        }
        site.bed.assert_no_panic();
    }
}
