// `tsc --checkJs` for the files that are named. `tsc` itself would also report on the exempt files that they import.

import ts from 'typescript';

const files = process.argv.slice(2);
const options = {
  allowJs: true,
  checkJs: true,
  noEmit: true,
  // A parameter without a type in JSDoc is an error.
  noImplicitAny: true,
  target: ts.ScriptTarget.ES2023,
  module: ts.ModuleKind.ES2022,
  moduleResolution: ts.ModuleResolutionKind.Bundler,
  types: [],
};
const host = ts.createCompilerHost(options);
const program = ts.createProgram(files, options, host);
const errors = ts.sortAndDeduplicateDiagnostics(files.flatMap((file) => ts.getPreEmitDiagnostics(program, program.getSourceFile(file))));
process.stdout.write(ts.formatDiagnostics(errors, host));
process.exitCode = errors.length > 0 ? 1 : 0;
