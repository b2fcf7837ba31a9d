# Generates a Go client in gen/: run `buf generate` in this directory. It needs only Go.
version: v2
managed:
  enabled: true
  override:
    # The import path of gen/ in your module.
    - file_option: go_package_prefix
      value: example.com/backend/proto/gen
  # The gRPC library imports these packages, and a program cannot have two copies of one.
  disable:
    - path: google
inputs:
  - directory: .
    exclude_paths: [google]
plugins:
  - local: [go, run, google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12]
    strategy: all
    out: gen
    opt: paths=source_relative
  - local: [go, run, google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.2]
    strategy: all
    out: gen
    opt: paths=source_relative
