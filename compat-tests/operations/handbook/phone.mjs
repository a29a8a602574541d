// phone.mjs URL: opens a page of the handbook at the width of a phone. Prints as JSON, for each table, by how many pixels
// it is too wide, and the label that its first cell shows.
import { chromium } from "playwright-core";

const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox", "--disable-gpu"] });
const page = await browser.newPage({ viewport: { width: 375, height: 740 } });
await page.goto(process.argv[2], { timeout: 0 });

const tables = await page.locator("main table").evaluateAll((tables) =>
  tables.map((table) => ({
    overflow: table.parentElement.scrollWidth - table.parentElement.clientWidth,
    label: getComputedStyle(table.querySelector("td"), "::before").content,
  })),
);
console.log(JSON.stringify(tables));
await browser.close();
