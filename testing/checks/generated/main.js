// Usage: main.js FOLDER, which has openapi.json.
// Generates a TypeScript client, and makes the calls that arrive as lines of JSON. At the end of the input, the
// compiler checks all arguments and results against the generated types.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { createClient } from "@hey-api/openapi-ts";
import ts from "typescript";

const folder = process.argv[2];

function compile(file) {
  const options = { strict: true, target: ts.ScriptTarget.ES2022, module: ts.ModuleKind.CommonJS, types: [] };
  const program = ts.createProgram([`${folder}/${file}`], { ...options, skipLibCheck: true });
  const faults = ts.getPreEmitDiagnostics(program);
  assert(!faults.length, ts.formatDiagnostics(faults, ts.createCompilerHost(options)));
  program.emit();
}

await createClient({ input: `${folder}/openapi.json`, output: `${folder}/ts`, logs: { level: "silent", file: false } });
compile("ts/index.ts");
const sdk = createRequire(import.meta.url)(`${folder}/ts/index.js`);
const typed = ['import * as sdk from "./ts";'];

for await (const line of createInterface({ input: process.stdin })) {
  const { url, login, operation, places, body, bytes } = JSON.parse(line);
  const name = operation.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  const given = { path: places.path, query: places.query, headers: places.header, body: body ?? undefined };
  let copy;
  const result = await sdk[name]({
    ...given,
    ...(bytes && { body: new Blob([Uint8Array.from(bytes)]) }),
    baseUrl: url,
    auth: ({ scheme }) => (scheme === "basic" ? login.join(":") : undefined),
    sseMaxRetryAttempts: 1,
    fetch: async (request) => (copy = await fetch(request)).clone(),
  });
  let parsed = result.data ?? result.error;
  if (result.stream) {
    parsed = "";
    for await (const event of result.stream) parsed += JSON.stringify(event);
  }
  assert(copy, result.error);
  typed.push(`sdk.${name}(${JSON.stringify(given).replace(/}$/, bytes ? ", body: new Blob()}" : "}")});`);
  if (parsed instanceof Blob) {
    parsed = [...new Uint8Array(await parsed.arrayBuffer())];
  } else if (copy.status !== 204 && !operation.startsWith("get_console")) {
    // The generator declares style sheets and scripts as blobs, whatever their schema, but reads them as text.
    const type = `sdk.${name[0].toUpperCase()}${name.slice(1)}${copy.ok ? `Responses[${copy.status}]` : "Error"}`;
    typed.push(`(${JSON.stringify(parsed)}) satisfies ${type};`);
  }
  console.log(JSON.stringify([copy.status, Object.fromEntries(copy.headers), await copy.text(), parsed]));
}
writeFileSync(`${folder}/calls.ts`, typed.join("\n"));
compile("calls.ts");
