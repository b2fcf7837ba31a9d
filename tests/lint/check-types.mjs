// `tsc --checkJs` for the files that are named. `tsc` itself also reports on the exempt files that they import.

import { spawnSync } from 'node:child_process';

const files = process.argv.slice(2);
const options = [
  ...['--allowJs', '--checkJs', '--noEmit', '--pretty', 'false'],
  // A parameter without a type in JSDoc is an error. The exempt files lack the types for the other strict checks.
  ...['--strict', 'false', '--noImplicitAny'],
  ...['--target', 'es2024', '--module', 'es2022', '--moduleResolution', 'bundler'],
];
const tsc = spawnSync(`${import.meta.dirname}/node_modules/.bin/tsc`, [...options, ...files], {
  encoding: 'utf8',
  maxBuffer: Infinity,
});
if (tsc.error) throw tsc.error;

// A diagnostic starts with `FILE(LINE,COLUMN): ` unless it concerns the options, and continues on indented lines.
const diagnostics = tsc.stdout.split(/^(?=\S)/m).filter(Boolean);
const errors = diagnostics.filter((text) => {
  const file = /^(.+?)\(\d+,\d+\): /.exec(text)?.[1];
  // After a syntax error (TS1xxx) in any file, `tsc` checks no types.
  return !file || files.includes(file) || /: error TS1\d{3}:/.test(text);
});
const hasCrashed = tsc.stderr !== '' || tsc.signal !== null || (tsc.status !== 0 && diagnostics.length === 0);
process.stdout.write(errors.join('') + tsc.stderr);
process.exitCode = errors.length > 0 || hasCrashed ? 1 : 0;
