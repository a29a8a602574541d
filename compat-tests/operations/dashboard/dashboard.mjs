// The policy of the page would keep Playwright from waiting for anything (it evaluates text); the suite `admin` looks at it.
// The dashboard as a browser shows it: dashboard.mjs SCREENSHOTS WHAT PORT [NUMBER [OTHER]]. WHAT is one of the groups below,
// NUMBER that of the server, OTHER that of the leader or of who is gone.
import assert from "node:assert/strict";
import { chromium } from "playwright-core";

const [screenshots, what, port, number, other] = process.argv.slice(2);
const url = `http://127.0.0.1:${port}/`;
const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox", "--disable-gpu"] });
const context = await browser.newContext({ bypassCSP: true, viewport: { width: 1200, height: 900 } });
const page = await context.newPage();
const problems = [];
const elsewhere = [];
page.on("pageerror", (error) => problems.push(String(error)));
page.on("console", (message) => message.type() === "error" && problems.push(message.text()));
page.on("request", (request) => request.url().startsWith(url) || elsewhere.push(request.url()));
const phone = { width: 375, height: 740 };

async function overflow() {
  return page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
}
const text = (selector) => page.locator(selector).innerText();
const shot = (name) => page.screenshot({ path: `${screenshots}/${what}-${name}.png` });
const tab = (name) => page.getByRole("tab", { name }).click();

const tests = {
  alone: {
    async "the charts are full when the page opens, and move"() {
      const taken = async () => (await (await page.request.get(url + "dashboard/api/history")).json()).taken;
      while ((await taken()) < 4) await page.waitForTimeout(100);
      const points = () => page.evaluate(() => document.querySelector("#chart-txns polyline")?.getAttribute("points").split(" ").length ?? 0);
      await page.goto(url);
      await page.waitForFunction(() => document.querySelectorAll("#charts polyline").length === 9);
      const first = await points();
      assert.ok(first >= 4, `${first} points`);
      while ((await points()) === first) await page.waitForTimeout(100);
      assert.equal(await text("#state"), "standalone");
      assert.match(await text("#facts"), /iB\nfree disk space[\s\S]*znodes/);
      assert.notEqual(await text("#now-txns"), "0");
      assert.match(await text("#now-write"), /[µm]s p99\s+.*[µm]s median/);
      await shot("overview");
    },
    async "a chart tells the time and the values of where one points"() {
      const chart = await page.locator("#chart-write").boundingBox();
      await page.mouse.move(chart.x + chart.width - 2, chart.y + 20);
      await page.waitForFunction(() => document.querySelector("#charts-note").textContent.startsWith("at "));
      assert.equal(await page.locator("#charts .pointer").count(), 6);
      await page.mouse.move(1, 1);
      await page.waitForFunction(() => document.querySelector("#charts-note").textContent.startsWith("the last "));
    },
    async "sessions are listed, the heaviest first"() {
      await tab("Sessions");
      await page.waitForFunction(() => document.querySelectorAll("#sessions tbody tr").length === 2);
      const cells = (row) => page.locator(`#sessions tbody tr:nth-child(${row}) td`).allInnerTexts();
      // Address, requests a second, watches, ephemerals.
      const [busy, idle] = [await cells(1), await cells(2)];
      assert.match(busy[0], /^127\.0\.0\.1:\d+$/);
      assert.deepEqual([busy.slice(3, 5), idle.slice(3, 5)], [["0", "0"], ["1", "1"]]);
      assert.equal(idle[1], "root");
      await page.getByRole("button", { name: "watches" }).click();
      await page.waitForFunction((address) => document.querySelector("#sessions tbody td").textContent === address, idle[0]);
      await shot("sessions");
    },
    async "the tree is browsed, and names and data are text"() {
      await tab("Tree");
      await page.getByRole("link", { name: "app", exact: false }).first().click();
      await page.getByRole("link", { name: "<b>tags" }).click();
      await page.waitForFunction(() => document.querySelector("#node pre")?.textContent.includes("<script>"));
      assert.equal(await page.title(), "Ferrokeeper");
      await page.locator("#crumbs").getByRole("link", { name: "app" }).click();
      await page.getByRole("link", { name: "config" }).click();
      await page.waitForFunction(() => document.querySelector("#node pre")?.textContent.includes("colour=blue"));
      assert.match(await text("#node"), /world:anyone:cdrwa/);
      await shot("tree");
    },
    async "Back goes back, and an address brings others to the same node"() {
      await page.goBack();
      await page.waitForFunction(() => document.querySelector("#path").value === "/app" && document.querySelectorAll(".kid").length > 2);
      await page.goForward();
      await page.waitForFunction(() => document.querySelector("#path").value === "/app/config");
      const other = await context.newPage();
      await other.goto(page.url());
      await other.waitForFunction(() => document.querySelector("#node pre")?.textContent.includes("colour=blue"));
      await other.close();
      await page.locator("#path").fill("app/json");
      await page.locator("#path").press("Enter");
      await page.waitForFunction(() => document.querySelector("#kind")?.textContent.startsWith("JSON"));
      assert.equal(await page.locator("#node pre").textContent(), '{\n  "id": 12345678901234567890,\n  "hosts": [\n    "a, b"\n  ],\n  "none": {}\n}');
    },
    async "JSON of great depth stays short"() {
      await page.goto(url);
      const length = await page.evaluate(() => shown({ data: "[".repeat(4000) + "]".repeat(4000) })[1].length);
      assert.ok(length < 1e6, `${length} characters`);
    },
    async "binary data is shown as such"() {
      await page.goto(url + "#/binary");
      await page.waitForFunction(() => document.querySelector("#kind")?.textContent === "binary, 256 B");
      assert.match(await page.locator("#node pre").textContent(), /^0000  00 01 02 .* 0f  ·{16}\n[\s\S]*0040  40 41 .*  @ABCDEFGHIJKLMNO\n/);
      await shot("binary");
    },
    async "ten thousand children come by name as one scrolls, and can be searched"() {
      await page.goto(url + "#/many");
      await page.waitForFunction(() => document.querySelectorAll(".kid").length >= 200);
      const names = () => page.evaluate(() => [...document.querySelectorAll(".kid span:first-child")].map((name) => name.textContent));
      await page.evaluate(() => (document.querySelector("#kids").scrollTop = 1e9));
      await page.waitForFunction(() => document.querySelectorAll(".kid").length >= 400);
      const some = await names();
      assert.deepEqual(some, some.map((_, at) => `child-${String(at).padStart(5, "0")}`));
      assert.equal(await text("#kids-note"), Number(number).toLocaleString("en"));
      await page.locator("#needle").fill("D-0777");
      await page.waitForFunction(() => document.querySelectorAll(".kid").length === 10);
      assert.deepEqual([(await names())[0], await text("#kids-note")], ["child-07770", `10 of ${Number(number).toLocaleString("en")}`]);
      await shot("search");
    },
    async "what a list of rights protects is not shown without them"() {
      await page.goto(url + "#/secret");
      await page.waitForFunction(() => document.querySelector("#node")?.textContent.includes("not for this user"));
      assert.doesNotMatch(await page.content(), /nobody may see this/);
      await page.locator("#auth").fill("root:wrong");
      await page.getByRole("button", { name: "Read as this user" }).click();
      await page.waitForFunction(() => document.querySelector("#who-note").textContent === "reading as root");
      assert.doesNotMatch(await page.content(), /nobody may see this/);
      await page.locator("#auth").fill("root:secret");
      await page.getByRole("button", { name: "Read as this user" }).click();
      await page.waitForFunction(() => document.querySelector("#node pre")?.textContent === "nobody may see this");
      assert.match(await text("#node"), /digest:root:…:cdrwa/);
    },
    async "data and lists are changed by who may"() {
      // Not by a new page: that would not know the user.
      await page.evaluate(() => (location.hash = "#/edited"));
      await page.waitForFunction(() => document.querySelector("#node pre")?.textContent === "before");
      await page.locator("#edit-data").fill("after\n<b>it</b>");
      await page.getByRole("button", { name: "Save data" }).click();
      await page.waitForFunction(() => document.querySelector("#node pre")?.textContent === "after\n<b>it</b>");
      await page.waitForFunction(() => document.querySelector("#note-data")?.textContent === "saved");
      // Somebody else was quicker.
      const late = await page.evaluate(() => ask("data", { path: "/edited", version: 0 }, "late").then(() => "taken", (e) => e.message));
      assert.match(late, /BAD_VERSION/);
      const refusals = problems.splice(0);
      assert.ok(refusals.every((text) => text.includes("409")), refusals.join());
      await shot("edit");
      await page.locator("#edit-acl").fill("world:anyone:r");
      await page.getByRole("button", { name: "Save ACL" }).click();
      await page.waitForFunction(() => document.querySelector("#node")?.textContent.includes("world:anyone:r") && !document.querySelector("#edit-acl"));
      assert.equal(await page.locator("#edit-data").count(), 0);
    },
    async "the paths that are asked for most are listed"() {
      await tab("Hot paths");
      await page.waitForFunction(() => Number(document.querySelector("#hot tbody tr td:nth-child(4)")?.textContent.replace(",", "")) > 10);
      assert.match(await text("#hot tbody tr:first-child"), /^\/app\/config\s/);
      await shot("hot");
    },
    async "recent transactions are listed"() {
      await tab("Transactions");
      await page.waitForFunction(() => document.querySelectorAll("#transactions tbody tr").length > 20);
      assert.match(await text("#transactions tbody"), /setData\s+\/app\/config/);
      await shot("transactions");
    },
    async "it fits a phone"() {
      await page.setViewportSize(phone);
      for (const name of ["Overview", "Sessions", "Tree", "Hot paths", "Transactions"]) {
        await tab(name);
        await page.waitForTimeout(300);
        assert.ok((await overflow()) <= 0, `${name} is ${await overflow()} pixels too wide`);
        await shot(`phone-${name.toLowerCase().replace(" ", "-")}`);
      }
      await page.setViewportSize({ width: 1200, height: 900 });
    },
    async "it is at its other addresses too"() {
      for (const path of ["dashboard", "dashboard/"]) {
        await page.goto(url + path);
        await page.waitForFunction(() => document.querySelector("#state").textContent === "standalone");
      }
    },
  },
  ensemble: {
    async "every member tells how all are"() {
      await page.goto(url);
      // Those that follow may need a moment until they serve.
      await page.waitForFunction(() => document.querySelector("#quorum").textContent.startsWith("Quorum: 3 of 3"));
      for (const id of [1, 2, 3]) {
        const card = page.locator(`#member-${id}`);
        assert.equal(await card.locator(".pill").innerText(), id === Number(other) ? "leader" : "follower");
        assert.match(await card.innerText(), /Ferrokeeper \d+\.\d+\.\d+/);
        assert.match(await card.innerText(), /iB free of /);
        assert.equal(await card.locator("a").count(), id === Number(number) ? 0 : 1);
      }
      // Nothing is written: all members are where the leader is.
      await page.waitForFunction(() => [...document.querySelectorAll("#members .lag")].map((lag) => lag.textContent).join() === "none,none,none");
      const at = await page.locator("#members .zxid").allInnerTexts();
      assert.ok(at.length === 3 && at.every((zxid) => /^0x[0-9a-f]+$/.test(zxid) && zxid === at[0]), at.join());
      await page.waitForFunction(() => document.querySelectorAll("#charts polyline").length >= 6);
      await shot("overview");
    },
    async "one gets from the dashboard of a member to that of another"() {
      await page.locator("#members a").first().click();
      await page.waitForURL((address) => address.href !== url);
      await page.waitForFunction(() => document.querySelector("#quorum").textContent.startsWith("Quorum: 3 of 3"));
      const there = page.url();
      assert.notEqual(there, url);
      elsewhere.splice(0).forEach((asked) => assert.ok(asked.startsWith(there), asked));
    },
  },
  down: {
    async "a member that is gone is down, and the others are a quorum"() {
      await page.goto(url);
      await page.waitForFunction(() => document.querySelector("#quorum").textContent.startsWith("Quorum: 2 of 3"));
      assert.equal(await text(`#member-${other} .pill`), "down");
      assert.deepEqual((await page.locator("#members .pill").allInnerTexts()).sort(), ["down", "follower", "leader"]);
      await shot("overview");
    },
  },
  lost: {
    async "without a quorum it says so"() {
      await page.goto(url);
      await page.waitForFunction(() => document.querySelector("#quorum.bad")?.textContent.startsWith("No quorum"));
      await page.waitForFunction(() => [...document.querySelectorAll("#members .pill")].filter((pill) => pill.textContent === "down").length === 2);
      assert.match(await text("#quorum"), /1 of 3 voters answers/);
      await shot("overview");
    },
  },
  busy: {
    async "members under load keep up, as far as one sees"() {
      await page.goto(url);
      await page.waitForFunction(() => (document.querySelector("#chart-txns polyline")?.getAttribute("points") ?? "").split(" ").length > 12, null, { timeout: 120_000 });
      // A member that does not answer in time has none for a moment.
      await page.waitForFunction(() => {
        const lags = [...document.querySelectorAll("#members .lag")];
        return lags.length === 3 && lags.every((lag) => /^none$|^[0-9.]+( k)? transactions?$/.test(lag.textContent));
      });
      assert.notEqual(await text("#now-txns"), "0");
      await shot("overview");
      await page.setViewportSize(phone);
      assert.ok((await overflow()) <= 0, `${await overflow()} pixels too wide`);
      await shot("phone");
    },
  },
};

let passed = 0;
let failed = 0;
tests[what]["nothing is loaded from elsewhere, and nothing fails"] = async () => {
  assert.deepEqual(elsewhere, []);
  assert.deepEqual(problems, []);
};
for (const [name, run] of Object.entries(tests[what])) {
  try {
    await run();
    passed++;
    console.log(`ok      ${name}`);
  } catch (error) {
    failed++;
    console.log(`FAILED  ${name}\n${error.stack}\n${problems.join("\n")}`);
    await shot("failed").catch(() => {});
  }
}
await browser.close();
console.log(`${passed} passed, ${failed} failed`);
process.exit(failed ? 1 : 0);
