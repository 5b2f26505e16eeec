"""The company's people. They do what `holdfast status` tells them, in its words, and nothing else."""
# ruff: noqa: ANN001, ANN201, ANN202, D103, INP001, S101

import base64
import hmac
import secrets
import shlex
import time
from concurrent.futures import ThreadPoolExecutor

import clock
from company import HERE
from stage import SampleError

ROUNDS_MAX = 12
STEP_SECONDS = 30
ARRIVAL_SECONDS = 10
# Commands that ask before they act.
CONFIRMED = ("proposals approve", "access logs", "sites review")
used_steps = {}


def code(person):
    """Return a one-time code that the person has not used."""
    # A node accepts the previous, the present and the next code. The previous one must last until it arrives.
    first = (clock.now() + ARRIVAL_SECONDS) // STEP_SECONDS - 1
    step = used_steps[person.login] = max(first, used_steps.get(person.login, 0) + 1)
    time.sleep(max(0, (step - 1) * STEP_SECONDS - clock.now()))
    secret = person.totp.split("secret=")[-1].split("&")[0]
    digest = hmac.digest(base64.b32decode(secret + "=" * (-len(secret) % 8)), (step).to_bytes(8), "sha1")
    return f"{(int.from_bytes(digest[digest[-1] & 15 :][:4]) & 0x7FFFFFFF) % 10**6:06}"


def log_in(person):
    person.log_in(code(person))


def log_all_in(people):
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(log_in, people))


def has_logged_in(person):
    """Note that the present code was used elsewhere."""
    used_steps[person.login] = clock.now() // STEP_SECONDS


def mistype(person):
    try:
        person.request("POST", "/v1/sessions", {"login": person.login, "password": person.password.swapcase()})
    except SampleError as error:
        if "401" not in str(error):
            raise
    else:
        message = f"{person.login} has logged in with a wrong password"
        raise SampleError(message)


def findings(person):
    return person.request("GET", "/v1/status")["findings"]


def supplied(word):
    """Replace the placeholder for something that only a person can supply."""
    file, later = HERE / "platform/handbook.txt", clock.date(360)
    answers = {"FILE": file, "DAY": clock.date(0), "DATE": later, "TIME": f"{later}T00:00:00Z"}
    return answers.get(word) or word.replace("=FILE", f"={file}")


def carry_out(person, line):
    program, *words = map(supplied, shlex.split(line))
    assert program == "holdfast", f"{person.login} is told: {line}"
    if words[:2] == ["bia", "apply"]:
        words[2] = person.cluster.folder / "papers/bia.toml"
    if words == ["account", "change-password"]:
        new = f"{secrets.token_urlsafe(18)}-Aa1"
        person(*words, "--second-totp", code(person), HOLDFAST_PASSWORD=person.password, HOLDFAST_NEW_PASSWORD=new)
        person.password = new
        log_in(person)
        return
    try:
        person(*words, *["--yes"] * line.removeprefix("holdfast ").startswith(CONFIRMED))
    except SampleError as error:
        # The approver's status has it now, and the author's then asks for the command again.
        if "proposals approve" not in str(error):
            raise


def asked(person):
    return [one["next"] for one in findings(person) if one["area"] == "deadlines" and one.get("next")]


def deadlines(people):
    """Return each deadline by its kind and day, since one line may stand for several."""
    with ThreadPoolExecutor(4) as threads:
        listed = [one for some in threads.map(findings, people) for one in some if one["area"] == "deadlines"]
    return {(one["kind"], one["due_ms"] // 1000 // clock.DAY): one for one in listed if one["due_ms"]}


def do_all(people):
    """Let everybody work until nothing more is asked, and return the commands."""
    done = []

    def work(person):
        lines = asked(person)
        for line in lines:
            carry_out(person, line)
        return lines

    for _ in range(ROUNDS_MAX):
        with ThreadPoolExecutor(4) as threads:
            busy = [person for person, lines in zip(people, threads.map(asked, people), strict=True) if lines]
        if not busy:
            return done
        # One after the other, because two administrators are often asked for the same.
        done += [line for person in busy for line in work(person)]
    message = f"status goes on asking: { {person.login: asked(person) for person in busy} }"
    raise SampleError(message)
