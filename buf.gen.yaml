version: v2
plugins:
  - local: protoc-gen-go
    out: proto
    opt: paths=source_relative
  - local: protoc-gen-connect-go
    out: proto
    opt:
      - paths=source_relative
      - simple=true
  - local: protoc-gen-openapiv2
    out: proto
    strategy: all
    exclude_types: # these take no plain POST of a program
      - tarn.v1.AgentService
      - tarn.v1.EventService
    opt:
      - generate_unbound_methods=true
      - allow_merge=true
      - merge_file_name=tarn
      - disable_default_errors=true
      - openapi_naming_strategy=simple
      - openapi_configuration=proto/openapi.yaml
