# The head of tarn.swagger.json, for protoc-gen-openapiv2.
openapiOptions:
  file:
    - file: tarn/v1/shares.proto
      option:
        info:
          title: tarn
          version: v1
          description: Errors have the format of the Connect protocol. docs/use/api.md explains them.
        schemes: [HTTPS]
        securityDefinitions:
          security:
            token: {type: TYPE_API_KEY, in: IN_HEADER, name: Authorization, description: Bearer TOKEN}
        security:
          - securityRequirement:
              token: {}
