# Generates a client with TypeScript declarations in gen/. It needs the npm package @bufbuild/protoc-gen-es.
version: v2
plugins:
  - local: protoc-gen-es
    strategy: all
    out: gen
    opt: import_extension=js
