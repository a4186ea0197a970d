"""browser.py BIN [FOLDER]: edits a rule on the dashboard, on a desktop and on a phone, and lets requests fail. See `run`."""

import random
import shutil
import sqlite3
import sys
import time
from contextlib import closing
from pathlib import Path

from children import Children
from larder_cluster import Cluster, Node, free_ports
from playwright.sync_api import expect, sync_playwright
from redis import Redis

BIN = str(Path(sys.argv[1]).resolve())
FOLDER = Path(sys.argv[2]) if len(sys.argv) > 2 else None
SHOP = Path(__file__).resolve().parents[2] / "examples/shop"
PRODUCTS = 5000
SCREENS = {
    "": {"viewport": {"width": 1280, "height": 900}},
    "-phone": {"viewport": {"width": 390, "height": 1200}, "color_scheme": "dark", "is_mobile": True},
}
# The shortest span of the plots, and the time between two counts of all keys.
SECONDS = 60

errors = []


def start_node(children, name, *flags):
    """Returns a client, and the port of the dashboard."""
    port, admin_port = free_ports(2)
    Node(children, BIN, "--admin-port", admin_port, *flags, name=name, port=port).start()
    return Redis("127.0.0.1", port, decode_responses=True, protocol=2, socket_timeout=60), admin_port


def open_page(browser, port, screen):
    page = browser.new_page(**SCREENS[screen])
    page.on("pageerror", lambda error: errors.append(error))
    page.on("dialog", lambda question: question.accept())
    page.goto(f"http://127.0.0.1:{port}/")
    expect(page.locator("#state")).to_have_text("● ready")
    assert page.locator("html").evaluate("page => page.scrollWidth") <= page.viewport_size["width"], "the page is too wide"
    return page


def edit_rule(page, client):
    button = lambda name: page.get_by_role("button", name=name, exact=True)
    form, preview = page.get_by_role("dialog"), page.locator("#rule-preview")

    def save(password):
        page.get_by_label("Password").fill(password)
        page.keyboard.press("Enter")

    def check_rule(*fields):
        expect(form).to_be_hidden()
        assert (client.execute_command("CACHE.RULE", "GET", "product:") or []) == list(fields)

    button("Add a rule").press("Enter")
    expect(page.get_by_label("Prefix of the keys")).to_be_focused()
    page.keyboard.type("<b>")
    expect(preview).to_contain_text("<b>markup</b>")
    page.get_by_label("Prefix of the keys").fill("product:")
    expect(preview).to_contain_text("Matches 500 keys")
    page.get_by_label("Field to add").select_option("stale-while-revalidate")
    button("Add field").press("Enter")
    page.keyboard.type("30")
    expect(preview.locator(".error")).to_contain_text("stale-while-revalidate")
    page.keyboard.type("s")
    expect(preview.locator(".effects")).to_contain_text("30s")
    page.get_by_label("User").fill("editor")
    save("wrong")
    expect(page.get_by_role("alert")).to_contain_text("invalid username-password pair")
    save("hush")
    check_rule("lease", "on", "stale-while-revalidate", "30s")

    button("Edit the rule for product:").click()
    expect(page.get_by_label("Password")).to_have_value("")
    button("Remove stale-while-revalidate").click()
    save("hush")
    check_rule("lease", "on")
    expect(page.locator("#rules .name small")).to_have_text("lease on")
    expect(button("Edit the rule for product:")).to_be_focused()

    page.keyboard.press("Enter")
    page.get_by_label("Password").fill("hush")
    button("Delete").click()
    check_rule()
    page.close()


def show_warning(browser, client, admin_port):
    client.execute_command("CACHE.RULE", "SET", "views:", "lease", "on")
    client.incr("views:1")
    page = open_page(browser, admin_port, "-phone")
    expect(page.locator("#rules .warning")).to_contain_text("counters")
    client.execute_command("CACHE.RULE", "DEL", "views:")
    page.close()


def review_advice(browser, client, admin_port):
    """A stampede becomes a finding, whose proposal goes through the form."""
    for _ in range(3):
        client.delete("<i>:1")
        for _ in range(10):
            client.get("<i>:1")
        time.sleep(0.05)
        for _ in range(10):
            client.set("<i>:1", "x")
    page = open_page(browser, admin_port, "-phone")
    expect(page.locator("#advice")).to_contain_text("30 loads")
    page.get_by_role("button", name="Review").click()
    expect(page.get_by_label("Prefix of the keys")).to_have_value("<i>:")
    page.get_by_label("User").fill("editor")
    page.get_by_label("Password").fill("hush")
    page.keyboard.press("Enter")
    expect(page.locator("#advice")).to_contain_text("Nothing was found")
    assert client.execute_command("CACHE.RULE", "GET", "<i>:")[:2] == ["lease", "on"]
    page.close()


def show_trouble(browser, client, admin_port):
    """Failing requests turn the first line red, and odd keys leave the page as it is."""
    page = open_page(browser, admin_port, "-phone")
    for _ in range(200):
        client.pipeline(transaction=False).get("product:1").lpush("product:1", "x").execute(raise_on_error=False)
    expect(page.locator("#state.bad")).to_contain_text("% of requests fail")
    expect(page.locator("#problems")).to_contain_text("WRONGTYPE")
    expect(page.locator("#prefixes tr", has_text="product:").locator("[data-title=Hits]")).to_contain_text("≈")
    expect(page.locator("#big")).to_contain_text(r"odd\xe2\x80\xae")
    assert len(page.locator("#big td.name").first.inner_text()) < 100, "the key is not cut"
    page.close()


def popular_id():
    return int(random.paretovariate(0.35)) % PRODUCTS


def read_pages(client):
    """Reads keys without an origin, and sets those that are missing."""
    keys = list({f"{random.choice(['page', 'user'])}:{popular_id()}" for _ in range(40)})
    batch = client.pipeline(transaction=False)
    for key in keys:
        batch.get(key)
    for key in [key for key, value in zip(keys, batch.execute()) if value is None]:
        batch.set(key, "x" * random.randrange(100, 4000), ex=random.randrange(10, 60))
    batch.execute()


def read_shop(client):
    read_pages(client)
    for _ in range(10):
        client.get(f"product:{popular_id()}")
    client.mget([f"product:{popular_id()}" for _ in range(3)])
    client.hgetall(f"stock:{popular_id()}")
    client.execute_command("CACHE.QUERY", "cheaper-than", 300)


def photograph(browser, name, client, admin_port, read, last_section):
    """Calls `read` until the plots are full. Then saves the page on each screen, down to the end of a section."""
    client.execute_command("CACHE.RULE", "SET", "page:", "lease", "on", "ttl-jitter", "10%")
    pages = {screen: open_page(browser, admin_port, screen) for screen in SCREENS}
    for page in pages.values():
        page.get_by_role("combobox", name="Show").select_option(str(SECONDS))
    # By then, the page also shows a second count of the keys.
    end = time.monotonic() + SECONDS + 12
    while time.monotonic() < end:
        read(client)
        time.sleep(0.02)
    for page in pages.values():
        page.locator("#pause").dispatch_event("click")
    for screen, page in pages.items():
        expect(page.locator("#state")).to_have_text("● ready")
        expect(page.locator(".plot:visible")).to_have_count(9)
        last = page.locator("#prefixes" if screen else last_section).bounding_box()
        clip = {"x": 0, "y": 0, "width": page.viewport_size["width"], "height": last["y"] + last["height"] + 10}
        page.screenshot(path=FOLDER / f"{name}{screen}.png", full_page=True, clip=clip)
        page.close()


def photograph_node(browser, children):
    """A single node in front of the example shop, and the form for one of its rules."""
    with closing(sqlite3.connect(children.folder / "shop.db")) as shop, shop:
        shop.executescript((SHOP / "shop.sql").read_text())
        rows = [(number, f"product {number}", 100 + number) for number in range(PRODUCTS)]
        shop.executemany("INSERT OR IGNORE INTO products VALUES (?, ?, ?, 10, 'A1')", rows)
    origins = shutil.copy(SHOP / "origins.toml", children.folder)
    client, admin_port = start_node(children, "shop", "--origins", origins, "--maxmemory", "256mb")
    photograph(browser, "dashboard", client, admin_port, read_shop, "#rules")
    page = open_page(browser, admin_port, "")
    page.get_by_role("button", name="Edit the rule for product:").click()
    expect(page.locator("#rule-preview")).to_contain_text("the node loads it")
    expect(page.locator("#rule-fields")).not_to_contain_text("gets nil")
    page.get_by_label("Field to add").focus()
    page.get_by_role("dialog").screenshot(path=FOLDER / "dashboard-rule.png")
    page.close()
    children.stop("shop")


def photograph_cluster(browser):
    with Children() as children:
        [cluster_admin_port] = free_ports(1)
        cluster = Cluster(children, BIN, founders=5)
        cluster.join("--admin-port", cluster_admin_port, "--routing", "forward")
        cluster.wait_until("three shards", lambda: cluster.is_healthy(3))
        last = cluster.nodes[-1]
        is_promoted = lambda: "role:master" in last.ask("INFO") or last.ask("CLUSTER", "FAILOVER") == "OK"
        cluster.wait_until("the node with the dashboard is a primary", is_promoted)
        photograph(browser, "dashboard-cluster", Redis("127.0.0.1", last.port), cluster_admin_port, read_pages, "#prefixes")


def measure_cost(browser, client, admin_port):
    def percent_of_core():
        used = lambda: sum(client.info("cpu")[field] for field in ("used_cpu_sys", "used_cpu_user"))
        before = used()
        time.sleep(SECONDS)
        return (used() - before) / SECONDS * 100

    client.flushall()
    client.execute_command("DEBUG", "POPULATE", 1_000_000)
    closed = percent_of_core()
    open_page(browser, admin_port, "")
    print(f"1,000,000 keys: {closed:.2f} % of a core without the page, {percent_of_core():.2f} % with it")


def main(children, playwright):
    expect.set_options(timeout=30_000)
    client, admin_port = start_node(children, "node", "--enable-debug-command", "local")
    client.execute_command("ACL", "SETUSER", "editor", "on", ">hush", "+cache.rule")
    client.mset({"<b>markup</b>": ""} | {f"product:{number}": "x" for number in range(500)})
    client.set("odd\u202e" + "x" * 5000, "x" * 100_000)
    loopback_only = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=loopback_only)
    for screen in SCREENS:
        edit_rule(open_page(browser, admin_port, screen), client)
    show_warning(browser, client, admin_port)
    review_advice(browser, client, admin_port)
    show_trouble(browser, client, admin_port)
    if FOLDER:
        photograph_node(browser, children)
        photograph_cluster(browser)
        measure_cost(browser, client, admin_port)
    assert not errors, errors
    print("ok")


with Children() as children, sync_playwright() as playwright:
    main(children, playwright)
