"""Links and forms in Chromium."""
# ruff: noqa: ANN001, ANN201, ANN202, D103, INP001, PLR2004, S101

import functools
import http.server
import io
import json
import os
import shutil
import ssl
import threading
import time
import wave

import pytest
from bed import ALLOWED, AWKWARD, FOREIGN, ask, minutes_ago, sound
from playwright.sync_api import Error, sync_playwright

# The default of s3.stall_seconds, and the proxies' own defaults, are shorter.
PAUSE_SECONDS = 65
FETCH = """async ([url, options, fields]) => {
    if (fields) {
        options.body = new FormData();
        for (const field of Object.entries({ ...fields, file: new Blob(["form"]) })) options.body.append(...field);
    }
    const response = await fetch(url, options);
    return { status: response.status, text: await response.text(), ...Object.fromEntries(response.headers) };
}"""
SCRIPT = "<script>console.log('it ran')</script>"


@pytest.fixture(scope="module")
def browser(bed):
    site = bed.folder / "site"
    site.mkdir()
    (site / "script.html").write_text(SCRIPT)
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(bed.folder / "s3-and-key.pem")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 9443), handler) as server, sync_playwright() as playwright:
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield playwright.chromium.launch(
            executable_path=os.environ.get("CHROMIUM") or shutil.which("chromium"),
            args=["--ignore-certificate-errors", "--disable-gpu", "--host-resolver-rules=MAP *.example.com 127.0.0.1"],
        )
        server.shutdown()


@pytest.fixture
def visit(browser):
    def visit(url):
        page = browser.new_page()
        page.goto(url, wait_until="domcontentloaded")
        return page

    yield visit
    for context in browser.contexts:
        context.close()


def call(seconds):
    file = io.BytesIO()
    with wave.open(file, "wb") as writer:
        writer.setparams((2, 2, 8000, 0, "NONE", ""))
        writer.writeframes(sound(32_000) * seconds)
    return file.getvalue()


def control(page, script):
    return page.locator("audio, video").evaluate(f"player => {script}")


def play(pages, until, rate=4):
    """Play up to this second, and pause. It watches from here, because a page with a sandbox has no timers."""
    for page in pages:
        control(page, f"void (player.playbackRate = {rate}, player.play())")
    deadline = time.monotonic() + 30 + 2 * (until - control(pages[0], "player.currentTime")) / rate
    for page in pages:
        while (second := control(page, "player.currentTime")) < until:
            assert control(page, "player.error?.message") is None, second
            assert time.monotonic() < deadline, second
            time.sleep(0.2)
        control(page, "player.pause()")


def players(bucket, visit):
    """Open a call of 30 minutes in a tab and in a page, by links that were signed 20 minutes ago for an hour."""
    for name in ["tab.wav", "page.wav"]:
        bucket.put(name, call(1800), ContentType="audio/wav")
    with minutes_ago(20):
        tab, page = visit(bucket.link("tab.wav")), visit(FOREIGN)
        page.evaluate("link => document.body.append(new Audio(link))", bucket.link("page.wav"))
    return tab, page


@pytest.mark.quick("direct")
def test_playing_and_seeking_is_audited_as_one_listen(bucket, visit):
    for player in players(bucket, visit):
        for start in [0, 1799, 900]:
            control(player, f"player.currentTime = {start}")
            play([player], start + 1)
    for name in ["tab.wav", "page.wav"]:
        assert [(one["via"], one["address"]) for one in bucket.listens(name)] == [("link", "127.0.0.1")]


def test_long_recording_plays_to_end_after_pause(bucket, visit):
    both = players(bucket, visit)
    play(both, 1)
    time.sleep(PAUSE_SECONDS)
    assert all(control(player, "player.buffered.end(0)") < 1500 for player in both), "the rest must need the node"
    play(both, 1800, rate=16)


def test_browser_plays_recordings_uploaded_by_tools(bucket, visit):
    bucket.put("aws.wav", call(1), ContentType="audio/x-wav")
    bucket.put("jambonz.wav", call(1))
    for link in [bucket.link("aws.wav"), bucket.link("jambonz.wav", ResponseContentType="audio/wav")]:
        play([visit(link)], 1)


@pytest.mark.quick("direct-wav")
@pytest.mark.parametrize("kind", ["wav", "x-wav", "x-wave"])
@pytest.mark.parametrize("route", ["direct"])
def test_api_link_plays_in_browser_tab(bucket, visit, kind):
    bucket.put("a.wav", call(600), ContentType=f"audio/{kind}")
    api, session = os.environ["HOLDFAST_API"], {"Authorization": f"Bearer {os.environ['HOLDFAST_TOKEN']}"}
    _, link = ask("POST", f"{api}/v1/tenants/acme/buckets/{bucket.name}/recording/links?name=a.wav", None, session)
    tab = visit(api + json.loads(link)["url"])
    # The first crosses 2 MiB, where the node ends a range.
    for start in [60, 590]:
        control(tab, f"player.currentTime = {start}")
        play([tab], start + 10, rate=16)
    assert [one["via"] for one in bucket.listens("a.wav")] == ["player"]


def test_html_form_uploads_and_redirects_back(bucket, visit):
    page, back = visit(ALLOWED), {"success_action_redirect": f"{ALLOWED}/?done"}
    form = bucket.s3.generate_presigned_post(bucket.name, "in/${filename}", back, [dict(back)])
    fields = "".join(f'<input name="{name}" value="{value}">' for name, value in form["fields"].items())
    page.set_content(f"""<form method=post enctype=multipart/form-data action="{form["url"]}">
        {fields}<input type=file name=file><button name=send>Send</button></form>""")
    page.set_input_files("[type=file]", {"name": "+41 ä;a=b.wav", "mimeType": "audio/wav", "buffer": call(9)})
    page.click("button")
    page.wait_for_url(lambda url: url.startswith(f"{ALLOWED}/?done&bucket={bucket.name}&key="))
    bucket.holds({"in/+41 ä;a=b.wav": call(9)})


@pytest.mark.quick("nginx")
def test_only_allowed_origins_can_fetch_and_upload(bucket, visit):
    allowed, foreign = visit(ALLOWED), visit(FOREIGN)
    link = bucket.link(AWKWARD, "put_object", ContentType="audio/wav", Metadata={"call_id": "7"})
    put = {"method": "PUT", "body": "sound", "headers": {"content-type": "audio/wav", "x-amz-meta-call_id": "7"}}
    assert "etag" in allowed.evaluate(FETCH, [link, put])
    got = allowed.evaluate(FETCH, [bucket.link(AWKWARD), {"headers": {"range": "bytes=-2"}}])
    assert (got["text"], got["content-range"]) == ("nd", "bytes 3-4/5")
    assert allowed.evaluate(FETCH, [bucket.link("missing")])["status"] == 404
    form = bucket.s3.generate_presigned_post(bucket.name, "form.wav")
    assert allowed.evaluate(FETCH, [form["url"], {"method": "POST"}, form["fields"]])["status"] == 204
    for request in [[bucket.link(AWKWARD)], [link, put | {"body": "other"}]]:
        with pytest.raises(Error, match="Failed to fetch"):
            foreign.evaluate(FETCH, request)
    bucket.holds({AWKWARD: b"sound", "form.wav": b"form"})


@pytest.mark.quick("haproxy")
def test_uploaded_html_does_not_run_scripts(bucket, visit):
    page = visit(ALLOWED)

    def runs(link):
        said = []
        page.on("console", lambda message: said.append(message.text))
        try:
            assert page.goto(link).ok
        except Error as error:
            if "Download is starting" not in error.message:
                raise
        page.wait_for_timeout(100)
        return "it ran" in said

    assert runs(f"{ALLOWED}/script.html")
    body = f'<svg xmlns="http://www.w3.org/2000/svg">{SCRIPT}</svg>'
    bucket.put("a.wav", body, ContentType="audio/wav")
    # A browser takes the last of several types, and any that ends in +xml for a document.
    for kind in ["text/html", "image/svg+xml", "audio/wav", "audio/wav;a=b, text/html", "audio/a+xml"]:
        bucket.put("page", body, ContentType=kind)
        assert not runs(bucket.link("page")), kind
        assert not runs(bucket.link("a.wav", ResponseContentType=kind)), kind
