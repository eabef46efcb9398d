// The JavaScript code of `docs/server/locks.md`, with the test's cluster.

const assert = require("node:assert");
const fs = require("node:fs");
const path = require("node:path");
const { connection } = require("../members");

const page = fs.readFileSync(path.join(__dirname, "../../../../docs/server/locks.md"), "utf8");
const [, code] = page.match(/```js\n(.*?)```/s);
const url = /"redis:.*"/;
assert.match(code, url);
const adapted = code.replace(url, JSON.stringify(connection));
const AsyncFunction = (async () => {}).constructor;
const run = new AsyncFunction("require", `${adapted}; client.disconnect(); return number;`);

let last = 0;
exports.use = async () => {
  const number = await run(require);
  assert.ok(number > last, `${number} after ${last}`);
  last = number;
};
