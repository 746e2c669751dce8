openapi: 3.1.0
info:
  title: kvd
  version: 0.5.0
  summary: The HTTP API of a kvd node.
  license:
    name: Apache-2.0
    identifier: Apache-2.0
  description: |
    Values are arbitrary bytes. They are returned unchanged, with the Content-Type they were stored with.

    - A key is the rest of the path, percent-decoded; it is UTF-8 and may contain slashes. Generic clients encode a
      slash in a path parameter as `%2F`, which is equivalent to `/`.
    - The names `livez`, `readyz`, `metrics`, `health`, `messages` and everything under `v1/` are reserved. Access keys
      with these names at `/v1/maps/default/{key}`. The same applies to `.` and `..`, which clients remove from paths.
    - HEAD works wherever GET does and omits the body. OPTIONS works everywhere and lists the allowed methods.
      On `/livez`, `/readyz` and `/health` it returns 503 whenever GET does, unless it is a CORS preflight.
    - Responses with a body, and 304, have `Cache-Control: no-cache`: a cache may store them, but must revalidate them.
    - Writes with a header that kvd can't honour are rejected: `Content-Range`, `If-Unmodified-Since`, an unknown
      `If-…`, `Kvd-TTL` and `X-HTTP-Method-Override` with 400, `Content-Encoding` with 415.
    - Every error except the 503 of `/health` and `/readyz?verbose` has a body of type `application/problem+json` (RFC
      9457) whose `detail` explains what to do.
    - With `--token-file`, a node returns 401 without a token and 403 if the token doesn't permit the request; only `/`,
      `/livez`, `/readyz` and `/health` are public. A cross-origin write also gets 403, unless `--allow-origin` lists
      the origin.
    - In a JSON body, `null` for an optional field is the same as omitting it, except for `value`, `reply` and `data`.
      Integers may be written like `1.0` or `1e3`, and booleans in the query in any case.
    - A request that violates HTTP/1.1 or a limit before it is routed gets 400, 408, 413, 414, 417, 431, 501, 503 or
      505, and the connection is closed. These are listed below only where a well-formed request can cause them.
security:
  - bearerToken: []
  - basicToken: []
  - {}
servers:
  - url: http://localhost:3000
tags:
  - name: keys
    description: Operations on keys.
  - name: maps
    description: Key listings and map settings.
  - name: logs
    description: Ordered logs and their consumer groups.
  - name: node
    description: Node and cluster status and administration.
paths:
  /{key}:
    summary: A key of the map `default`.
    parameters:
      - $ref: '#/components/parameters/key'
    get:
      operationId: getKey
      tags: [keys]
      summary: Get the value, or with `at` a part of a JSON value
      parameters: &getParameters
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/timeout'
        - name: wait
          in: query
          description: |
            How long to wait for a change if the key's revision matches If-None-Match or, without that header, if the
            key doesn't exist. For example `30s`; at most an hour. A node that stops ends the wait with 503.
          schema:
            type: string
            pattern: '^[0-9]+([mM][sS]|[smhSMH])?$'
        - $ref: '#/components/parameters/redirect'
        - $ref: '#/components/parameters/touch'
        - name: Range
          in: header
          description: |
            One range of bytes, such as `bytes=0-99`. Several ranges get the whole value.
          schema:
            type: string
        - name: If-Range
          in: header
          description: |
            An ETag. If the key has another one, Range is ignored.
          schema:
            type: string
      responses: &getResponses
        '200':
          description: The stored value; with `at`, the selected JSON value verbatim, as `application/json`.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            Kvd-TTL:
              $ref: '#/components/headers/Kvd-TTL'
            Kvd-Stale:
              $ref: '#/components/headers/Kvd-Stale'
            Cache-Control:
              $ref: '#/components/headers/Cache-Control'
            Content-Encoding:
              $ref: '#/components/headers/Content-Encoding'
          content: &bytes
            application/octet-stream: &binary
              schema:
                type: string
                format: binary
            '*/*': {}
        '206':
          description: The bytes that Range selects.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            Content-Range:
              $ref: '#/components/headers/Content-Range'
          content: *bytes
        '304':
          description: If-None-Match matches the current revision.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
        '307':
          description: With `redirect=true`, a redirect to the key's owner if this node has no replica.
          headers:
            Location:
              required: true
              schema:
                type: string
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '404':
          $ref: '#/components/responses/NotFound'
        '409':
          $ref: '#/components/responses/Conflict'
        '412':
          $ref: '#/components/responses/PreconditionFailed'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '416':
          $ref: '#/components/responses/RangeNotSatisfiable'
        '429':
          $ref: '#/components/responses/TooManyWaiting'
        '431':
          $ref: '#/components/responses/HeadTooLarge'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
    head:
      operationId: headKey
      tags: [keys]
      summary: Same as GET, without the body
      parameters: &headParameters
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/timeout'
      responses: &headResponses
        '200':
          description: The key exists.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            Kvd-TTL:
              $ref: '#/components/headers/Kvd-TTL'
            Kvd-Stale:
              $ref: '#/components/headers/Kvd-Stale'
            Cache-Control:
              $ref: '#/components/headers/Cache-Control'
            Content-Encoding:
              $ref: '#/components/headers/Content-Encoding'
        '304':
          description: If-None-Match matches the current revision.
        '404':
          description: There is no such key, or nothing at the pointer.
        4XX:
          description: Any other client error of GET, without a body.
        5XX:
          description: Any server error of GET, without a body.
    put:
      operationId: putKey
      tags: [keys]
      summary: Store the value, or set a part of a JSON value
      description: &putDescription |
        Without `at`, the body replaces the value. With `at`, the body is JSON that is set at the pointer; missing
        parent containers are created, and an existing value keeps its Content-Type and time to live.
      parameters: &putParameters
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/ttl'
        - $ref: '#/components/parameters/renew'
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/sync'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/prefer'
        - $ref: '#/components/parameters/idempotencyKey'
        - name: wait
          in: query
          description: |
            With `If-None-Match: *` and `ttl`: how long to wait for the key to be absent, at most an hour. Waiters are
            served in order, and get 412 if the wait ends first. The value is limited to 4 KiB.
          schema:
            type: string
            pattern: '^[0-9]+([mM][sS]|[smhSMH])?$'
        - name: Content-Encoding
          in: header
          description: |
            Codings without parameters, which are stored and returned with a whole value. It is never decoded, and
            edits of it get 409.
          schema:
            type: string
            examples: [gzip]
      requestBody: &value
        description: The value. Any other media type and any other JSON is accepted too; the Content-Type is stored.
        content: &anyBody
          application/octet-stream: *binary
          application/json:
            schema:
              $ref: '#/components/schemas/JSONObject'
      responses: &written
        '200':
          $ref: '#/components/responses/Replaced'
        '201':
          $ref: '#/components/responses/Created'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '409':
          $ref: '#/components/responses/Conflict'
        '412':
          $ref: '#/components/responses/PreconditionFailed'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '415':
          $ref: '#/components/responses/UnsupportedEncoding'
        '422':
          $ref: '#/components/responses/KeyReused'
        '429':
          $ref: '#/components/responses/TooManyWaiting'
        '431':
          $ref: '#/components/responses/HeadTooLarge'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
    post:
      operationId: postKey
      tags: [keys]
      summary: Increment, append, or send a request to a worker; without `op` or `send`, same as PUT
      description: &postDescription |
        `op=incr` adds `by` to a decimal 64-bit integer (a missing key counts as 0) and returns the sum. `op=append`
        appends the body (a missing key counts as empty). Both keep an existing value's Content-Type and time to live.
        `op=touch` sets the time to live to `ttl` and changes nothing else, not even the ETag.
        `send` passes the body to a worker as a request of that type, and returns the worker's reply: 200, 201, 202, 204
        or an error. It can be combined with `answer`, `w` and `timeout`.
        Use an Idempotency-Key if the request may be retried. (PUT also accepts `op`, but clients and proxies may retry
        a PUT automatically, which would apply it twice.)
      parameters: &postParameters
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/op'
        - name: send
          in: query
          description: The request type. If no worker handles it, the status is 503.
          schema:
            $ref: '#/components/schemas/JobType'
        - name: answer
          in: query
          description: |
            With `send`: `reply` waits for the worker's reply, `ack` waits until the key's owner has the request in
            memory, and `none` doesn't wait.
          schema:
            type: string
            enum: [reply, ack, none]
            default: reply
        - $ref: '#/components/parameters/by'
        - $ref: '#/components/parameters/min'
        - $ref: '#/components/parameters/max'
        - $ref: '#/components/parameters/ttl'
        - $ref: '#/components/parameters/renew'
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/sync'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/idempotencyKey'
      requestBody: *value
      responses: &postResponses
        '200':
          $ref: '#/components/responses/Replaced'
        '201':
          $ref: '#/components/responses/Created'
        '202':
          description: The request was accepted for delivery to a worker (see `answer`).
        '204':
          description: The worker replied with this status.
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '404':
          $ref: '#/components/responses/NotFound'
        '409':
          $ref: '#/components/responses/Conflict'
        '412':
          $ref: '#/components/responses/PreconditionFailed'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '422':
          $ref: '#/components/responses/KeyReused'
        '429':
          $ref: '#/components/responses/TooManyWaiting'
        '431':
          $ref: '#/components/responses/HeadTooLarge'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
        default:
          $ref: '#/components/responses/HandlerError'
    delete:
      operationId: deleteKey
      tags: [keys]
      summary: Delete the key, or with `at` a part of a JSON value
      parameters: &deleteParameters
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/sync'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/prefer'
        - $ref: '#/components/parameters/idempotencyKey'
      responses: &deleteResponses
        '200':
          description: |
            With `at`, ETag is the revision of the edited value. With `Prefer`, the body is the previous value.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
          content: *bytes
        '204':
          description: The key was deleted; ETag is the revision of the deletion.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '404':
          $ref: '#/components/responses/NotFound'
        '409':
          $ref: '#/components/responses/Conflict'
        '412':
          $ref: '#/components/responses/PreconditionFailed'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '422':
          $ref: '#/components/responses/KeyReused'
        '429':
          $ref: '#/components/responses/TooManyWaiting'
        '431':
          $ref: '#/components/responses/HeadTooLarge'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
    patch:
      operationId: patchKey
      tags: [keys]
      summary: Edit the JSON value with a JSON Merge Patch or a JSON Patch
      description: &patchDescription |
        An edit is atomic and leaves all other bytes unchanged. If the key is missing, a merge patch creates it and a
        JSON Patch gets 404. An operation that can't be applied to the document gets 409, a malformed patch 400.
      parameters: &patchParameters
        - $ref: '#/components/parameters/ttl'
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/sync'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/idempotencyKey'
      requestBody: &patchBody
        description: A JSON Merge Patch (RFC 7396), or a JSON Patch (RFC 6902), which is an array of `PatchOperation`.
        required: true
        content:
          application/merge-patch+json:
            schema: {}
          # An array of PatchOperation. With that as its schema, every PATCH of openapi-python-client 0.29 fails.
          application/json-patch+json:
            example: [{op: add, path: /tags/-, value: admin}]
      responses: &patchResponses
        '200':
          $ref: '#/components/responses/Replaced'
        '201':
          $ref: '#/components/responses/Created'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '404':
          $ref: '#/components/responses/NotFound'
        '409':
          $ref: '#/components/responses/Conflict'
        '412':
          $ref: '#/components/responses/PreconditionFailed'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '415':
          $ref: '#/components/responses/UnsupportedPatch'
        '422':
          $ref: '#/components/responses/KeyReused'
        '429':
          $ref: '#/components/responses/TooManyWaiting'
        '431':
          $ref: '#/components/responses/HeadTooLarge'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
    options:
      operationId: optionsKey
      tags: [keys]
      summary: List the allowed methods and patch formats
      responses: &optionsResponses
        '204':
          $ref: '#/components/responses/Methods'
  /v1/maps/{map}/{key}:
    summary: A key of any map. `default` is the map of `/{key}`.
    description: If the key in the path is `_`, the query parameter `key` may name another one.
    parameters:
      - $ref: '#/components/parameters/map'
      - $ref: '#/components/parameters/key'
    get:
      operationId: getMapKey
      tags: [keys]
      summary: Get the value, or with `at` a part of a JSON value
      parameters: *getParameters
      responses: *getResponses
    head:
      operationId: headMapKey
      tags: [keys]
      summary: Same as GET, without the body
      parameters: *headParameters
      responses: *headResponses
    put:
      operationId: putMapKey
      tags: [keys]
      summary: Store the value, or set a part of a JSON value
      description: *putDescription
      parameters: *putParameters
      requestBody: *value
      responses: *written
    post:
      operationId: postMapKey
      tags: [keys]
      summary: Increment, append, or send a request to a worker; without `op` or `send`, same as PUT
      description: *postDescription
      parameters: *postParameters
      requestBody: *value
      responses: *postResponses
    delete:
      operationId: deleteMapKey
      tags: [keys]
      summary: Delete the key, or with `at` a part of a JSON value
      parameters: *deleteParameters
      responses: *deleteResponses
    patch:
      operationId: patchMapKey
      tags: [keys]
      summary: Edit the JSON value with a JSON Merge Patch or a JSON Patch
      description: *patchDescription
      parameters: *patchParameters
      requestBody: *patchBody
      responses: *patchResponses
    options:
      operationId: optionsMapKey
      tags: [keys]
      summary: List the allowed methods and patch formats
      responses: *optionsResponses
  /v1/maps:
    get:
      operationId: listMaps
      tags: [maps]
      summary: List the cluster's maps, sorted by name, with their sizes and settings
      description: |
        Lists `default` and every map with keys or settings that the token may access. If a node is down, other replicas
        are counted. A partition with no reachable replica is omitted and reported in `warnings`. The status is 503
        until all nodes run version 0.3.0 or later.
      parameters:
        - $ref: '#/components/parameters/namePrefix'
        - $ref: '#/components/parameters/nameAfter'
        - $ref: '#/components/parameters/nameLimit'
      responses:
        '200':
          description: A page.
          headers:
            Kvd-Stale:
              $ref: '#/components/headers/Kvd-Stale'
          content:
            application/json:
              schema:
                type: object
                required: [maps, next, warnings]
                additionalProperties: false
                properties:
                  maps:
                    type: array
                    items:
                      $ref: '#/components/schemas/MapSummary'
                  next:
                    description: The `after` of the next page; null on the last page.
                    type: [string, 'null']
                  warnings:
                    description: Messages that explain why the page may be incomplete; empty if it is complete.
                    type: array
                    items:
                      type: string
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/maps/{map}:
    parameters:
      - $ref: '#/components/parameters/map'
    get:
      operationId: listKeys
      tags: [maps]
      summary: List one page of the map's keys, or count them, with the map's settings
      description: |
        The order is unspecified unless `order`, `before` or `count` is set, or the map is atomic. A key that exists
        throughout a listing is returned exactly once. The work per page is bounded, so a page may be short or empty
        and still have a `next`; the listing ends with `next: null`. Prefixes, sorted listings and counts use an index,
        which the first such request builds. `before`, `count` and `read` require 0.5.0 on all nodes. Until then,
        sorting a large map is refused with 413.
      parameters:
        - name: prefix
          in: query
          description: Only keys with this prefix, which must be shorter than `limits.key` bytes.
          schema:
            type: string
        - name: after
          in: query
          description: |
            The `next` of the previous page. If `order` is `key` or `-key`, any string: the page starts after it.
            If it is `value` or `-value`, a number and a key, such as `42/name`.
          schema:
            type: string
        - name: before
          in: query
          description: |
            The exclusive end, in the direction of the listing: a key, or `42/name` in order of value. `order` then
            defaults to `key`, and must not be `hash`.
          schema:
            type: string
        - name: count
          in: query
          description: |
            Count the keys instead of listing them; `limit` is ignored. With `before`, the count is a zero-based rank.
            `order` defaults to `key`, and must not be `hash`.
          schema:
            type: boolean
        - name: read
          in: query
          description: With `committed` or `linearizable`, the listing misses no write confirmed before it began.
          schema:
            type: string
            enum: [local, committed, linearizable]
        - name: values
          in: query
          description: Whether to include each value and ETag. By default, only if `order` is `value` or `-value`.
          schema:
            type: boolean
        - name: order
          in: query
          description: |
            Sorts by key or by numeric value; `-` means descending. Sorting by value omits non-numeric values. `hash`
            doesn't sort, and neither builds nor uses an index.
          schema:
            type: string
            enum: [key, '-key', value, '-value', hash]
        - name: limit
          in: query
          description: The maximum number of keys in the page, up to `limits.listingKeys`; 1000 if omitted.
          schema:
            type: integer
            minimum: 1
            maximum: 10000
        - name: handle
          in: query
          description: Poll as a worker for a request of this type, instead of listing keys. Combines only with `wait`.
          schema:
            $ref: '#/components/schemas/JobType'
        - name: wait
          in: query
          description: How long to wait for a request, such as `30s`; at most an hour.
          schema:
            type: string
            pattern: '^[0-9]+([mM][sS]|[smhSMH])?$'
      responses:
        '204':
          description: With `handle`, no request is available.
        '200':
          description: A page; or with `handle`, a request.
          content:
            application/json:
              schema:
                oneOf:
                - $ref: '#/components/schemas/Job'
                - type: object
                  required: [keys, next, settings]
                  properties:
                    keys:
                      type: array
                      items:
                        oneOf:
                          - type: string
                          - type: object
                            required: [key, value, etag]
                            additionalProperties: false
                            properties:
                              key:
                                type: string
                              value:
                                description: Null if it is longer than 64 KiB.
                                type: [string, 'null']
                              base64:
                                description: The value isn't UTF-8 and is base64-encoded.
                                type: boolean
                              etag:
                                type: string
                    next:
                      type: [string, 'null']
                    count:
                      description: With `count=true`, the number of keys. `keys` is then empty.
                      type: integer
                      minimum: 0
                    settings:
                      $ref: '#/components/schemas/MapSettingsShown'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '503':
          $ref: '#/components/responses/Unavailable'
    post:
      operationId: completeJob
      tags: [maps]
      summary: Complete a request as a worker
      description: |
        If the key hasn't changed since the worker received it, the value is stored and the sender gets the reply. The
        status is 409 if the request no longer belongs to this worker, or is dispatched again because the key changed.
      parameters:
        - name: done
          in: query
          required: true
          description: The `ticket` of the request.
          schema:
            $ref: '#/components/schemas/Revision'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/JobAnswer'
      responses:
        '204':
          description: The change has met the sender's write concern.
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '409':
          $ref: '#/components/responses/Conflict'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '429':
          $ref: '#/components/responses/TooManyWaiting'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
    delete:
      operationId: deleteKeys
      tags: [maps]
      summary: Delete the keys with a prefix, or the whole map
      description: |
        With `prefix`, deletes those keys, and requires the role `write`. **Without `prefix`, deletes the keys of all
        modes and the map's settings**, and requires the role `admin`. An empty prefix, a body or an unknown parameter
        is refused with 400. The deletion is not atomic, and can be repeated. If the cluster becomes unavailable
        after some keys were deleted, the status is 504. It requires 0.5.0 on all nodes; older nodes respond with 405.
        Once a request with an Idempotency-Key has finished, its duplicates delete nothing.
      parameters:
        - $ref: '#/components/parameters/idempotencyKey'
        - name: prefix
          in: query
          description: Only keys with this prefix, which must be shorter than `limits.key` bytes.
          schema:
            type: string
            minLength: 1
        - name: limit
          in: query
          description: The maximum number of keys to delete in this request; all if omitted.
          schema:
            type: integer
            format: int64
            minimum: 1
            maximum: 9223372036854775807
        - name: after
          in: query
          description: The `next` of the previous response.
          schema:
            type: string
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/sync'
      responses:
        '200':
          description: The keys were deleted.
          content:
            application/json:
              schema:
                type: object
                required: [deleted, next]
                additionalProperties: false
                properties:
                  deleted:
                    description: The number of keys that this request deleted.
                    type: integer
                    minimum: 0
                  next:
                    description: The `after` with which to continue. Null when done, and always without `limit`.
                    type: [string, 'null']
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '409':
          $ref: '#/components/responses/Conflict'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '429':
          $ref: '#/components/responses/TooManyWaiting'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
    put:
      operationId: putMapSettings
      tags: [maps]
      summary: Replace the map's settings
      description: |
        Omitted settings are reset to their defaults, but the modes `atomic` and `cache` stay unless another is named.
        A map needs no settings to exist. Settings are cluster-wide; the
        response is sent once this node has them. `ttl` is the time to live of values created without one. `replicas`,
        at most the cluster's, is the number of nodes that the write concerns `majority` and `all` refer to. `history`
        is the number of bytes of changes kept for watchers that are slow or reconnect.
        In `mode` `cache`, a value is stored only on its owner, and briefly on nodes that read it. In `atomic`, all keys
        are in one partition, which allows atomic batches. Switching to or from these two modes hides the values written
        in another mode. In `checked`, a worker must accept each write. The map `default` is always replicated.
        Once a request with an Idempotency-Key has finished, its duplicates only return the current settings.
      parameters:
        - $ref: '#/components/parameters/idempotencyKey'
        - $ref: '#/components/parameters/sync'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/MapSettings'
      responses:
        '200':
          description: The new settings.
          content:
            application/json:
              schema:
                type: object
                required: [map, settings]
                properties:
                  map:
                    type: string
                  settings:
                    $ref: '#/components/schemas/MapSettingsShown'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '409':
          $ref: '#/components/responses/Conflict'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
    patch:
      operationId: patchMapSettings
      tags: [maps]
      summary: Change some of the map's settings
      description: Omitted settings are kept, and `null` restores a default. Otherwise it works like `PUT`.
      parameters:
        - $ref: '#/components/parameters/idempotencyKey'
        - $ref: '#/components/parameters/sync'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/MapSettings'
      responses:
        '200':
          description: The new settings.
          content:
            application/json:
              schema:
                type: object
                required: [map, settings]
                properties:
                  map:
                    type: string
                  settings:
                    $ref: '#/components/schemas/MapSettingsShown'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '409':
          $ref: '#/components/responses/Conflict'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
  /v1/batch:
    post:
      operationId: batch
      tags: [keys]
      summary: Execute multiple operations in one request
      description: |
        Unless the batch is atomic, operations run in order, each as if sent alone. If any part of a batch is malformed,
        nothing is executed. A `get` whose value would make the response exceed `limits.batchAnswer` (16 MiB) has status
        413; read that key separately.

        An atomic batch applies all of its operations or none. They must be on one map whose `mode` is `atomic`;
        otherwise the status is 409. If an operation fails, the response has its status and index. The batch can write
        up to 32 KiB; its results may total 1 MiB, or 4 KiB with an Idempotency-Key.

        The request's `timeout` and Idempotency-Key apply to each operation, as do `w` and `read` unless the operation
        sets its own. A retry with the same Idempotency-Key applies no operation twice, even if only part of the batch
        was executed. With an Idempotency-Key, a batch can have up to `limits.idempotencyKeys` writes per partition.

        The manual describes the binary format, `application/vnd.kvd.batch`, and its parameters.
      parameters:
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/sync'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/idempotencyKey'
        - name: atomic
          in: query
          description: Equivalent to the body's `atomic` field; use it if the body is an array.
          schema:
            type: boolean
            default: false
      requestBody:
        required: true
        content:
          application/json:
            schema:
              oneOf:
                - $ref: '#/components/schemas/BatchOperations'
                - type: object
                  required: [operations]
                  additionalProperties: false
                  properties:
                    atomic:
                      type: boolean
                    operations:
                      $ref: '#/components/schemas/BatchOperations'
      responses:
        '200':
          description: One result per operation, in request order.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: '#/components/schemas/BatchResult'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '404':
          $ref: '#/components/responses/NotFound'
        '409':
          $ref: '#/components/responses/Conflict'
        '412':
          $ref: '#/components/responses/PreconditionFailed'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '422':
          $ref: '#/components/responses/KeyReused'
        '429':
          $ref: '#/components/responses/TooManyWaiting'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
  /v1/logs:
    get:
      operationId: listLogs
      tags: [logs]
      summary: List the cluster's logs, sorted by name, with their sizes and retention limits
      description: |
        Lists every log that has had a message or has retention limits, and that the token may access. Unreachable nodes
        and older versions are handled as for `/v1/maps`.
      parameters:
        - $ref: '#/components/parameters/namePrefix'
        - $ref: '#/components/parameters/nameAfter'
        - $ref: '#/components/parameters/nameLimit'
      responses:
        '200':
          description: A page.
          headers:
            Kvd-Stale:
              $ref: '#/components/headers/Kvd-Stale'
          content:
            application/json:
              schema:
                type: object
                required: [logs, next, warnings]
                additionalProperties: false
                properties:
                  logs:
                    type: array
                    items:
                      $ref: '#/components/schemas/LogSummary'
                  next:
                    description: The `after` of the next page; null on the last page.
                    type: [string, 'null']
                  warnings:
                    description: Messages that explain why the page may be incomplete; empty if it is complete.
                    type: array
                    items:
                      type: string
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/logs/{log}:
    parameters:
      - $ref: '#/components/parameters/log'
    get:
      operationId: readLog
      tags: [logs]
      summary: Read, wait for, or follow messages; describe groups, or list dead letters
      description: |
        Returns only messages that a majority holds, ordered by position. With `Accept: text/event-stream` the response
        is a stream: each message is an event whose id is its position, and `Last-Event-ID` resumes after it. The event
        `mark` gives the resume point, `reset` means that the log has restarted, and `gap` that it has dropped messages.
      parameters:
        - name: from
          in: query
          description: |
            The first position, the `cursor` of the previous page, or `now` for new messages only. A negative number
            counts from the end: `-50` starts with the last 50 messages.
          schema:
            type: string
            pattern: '^([0-9]{1,18}(-[0-9]{1,9}-[0-9]{1,18})?|-[0-9]{1,18}|now)$'
        - name: ids
          in: query
          description: With `cursor`, pages include a `cursor`, and streamed messages have cursors as their ids.
          schema:
            type: string
            enum: [position, cursor]
        - name: read
          in: query
          description: |
            `local` reads this node's replica, and `committed` only the owner's. The default reads from the owner, and
            falls back to the local replica if there is no majority.
          schema:
            type: string
            enum: [local, committed]
        - name: limit
          in: query
          description: The maximum number of messages. A page has 100 by default, and at most 10000.
          schema:
            type: integer
            format: int64
            minimum: 1
            maximum: 9223372036854775807
        - &logWait
          name: wait
          in: query
          description: |
            How long to wait if there is no message yet, such as `30s`; at most an hour.
            A node that stops ends the wait with an empty page or with 503.
          schema:
            type: string
            pattern: '^[0-9]+([mM][sS]|[smhSMH])?$'
        - $ref: '#/components/parameters/group'
        - name: groups
          in: query
          description: |
            Describes all groups of the log.
          schema:
            type: boolean
        - name: state
          in: query
          description: |
            With `group`: lists up to 256 dead letters. Pass `next` as `from` to continue.
          schema:
            type: string
            enum: [dead]
      responses:
        '200':
          description: The messages, and the log's first and last positions; or what `group` or `groups` selects.
          content:
            application/json:
              schema:
                anyOf:
                  - type: object
                    required: [first, last, next, messages]
                    properties:
                      first: &position
                        type: integer
                        minimum: 0
                      last: *position
                      next: *position
                      cursor:
                        description: Where to continue. Unlike `next`, it detects a restart of the log.
                        type: string
                      reset:
                        description: The log has restarted since the cursor; the page begins with its oldest message.
                        type: boolean
                      messages:
                        type: array
                        items:
                          type: object
                          required: [position, time, value]
                          properties:
                            position: *position
                            time: *position
                            type:
                              type: string
                            value: {}
                            base64:
                              type: boolean
                  - $ref: '#/components/schemas/DeadLetters'
                  - $ref: '#/components/schemas/Group'
                  - $ref: '#/components/schemas/Groups'
            text/event-stream:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '404':
          $ref: '#/components/responses/NoSuchGroup'
        '503':
          $ref: '#/components/responses/Unavailable'
    post:
      operationId: appendToLog
      tags: [logs]
      summary: Append a message, or each line of the body; take or acknowledge messages
      description: |
        A request with `op`, `done`, `retry` or `touch` concerns a consumer group, and has no body. The last three take
        up to 256 tickets of one group, separated by commas. A take that is repeated with its Idempotency-Key returns
        the messages that it still holds.
      parameters:
        - name: split
          in: query
          schema:
            type: string
            enum: [lines]
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/sync'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/idempotencyKey'
        - $ref: '#/components/parameters/group'
        - name: op
          in: query
          description: |
            With `group`: takes messages, gives dead letters their attempts again, or deletes dead letters.
          schema:
            type: string
            enum: [take, requeue, discard]
        - name: limit
          in: query
          description: |
            The most messages to take (default 1, at most 256), requeue (default all) or discard (at most 256).
          schema:
            type: integer
            format: int64
            minimum: 1
            maximum: 9223372036854775807
        - name: wait
          in: query
          description: |
            With `op=take`: how long to wait for the first message, at most an hour.
          schema:
            type: string
            pattern: '^[0-9]+([mM][sS]|[smhSMH])?$'
        - name: done
          in: query
          description: |
            Acknowledges messages.
          schema:
            $ref: '#/components/schemas/Tickets'
        - name: retry
          in: query
          description: |
            Gives messages back.
          schema:
            $ref: '#/components/schemas/Tickets'
        - name: touch
          in: query
          description: |
            Holds messages for longer.
          schema:
            $ref: '#/components/schemas/Tickets'
        - name: ttl
          in: query
          description: |
            With `op=take` or `touch`: how long the messages are held, instead of the group's `timeout`.
          schema:
            type: string
            pattern: '^[0-9]+([mM][sS]|[smhdSMHD])?$'
        - name: delay
          in: query
          description: |
            With `retry`: the time until the messages can be taken again.
          schema:
            type: string
            pattern: '^[0-9]+([mM][sS]|[smhdSMHD])?$'
      requestBody:
        description: The message. Any other media type and any other JSON is accepted too.
        content: *anyBody
      responses:
        '200':
          description: The result of a request for a group.
          content:
            application/json:
              schema:
                anyOf:
                  - $ref: '#/components/schemas/TakenMessages'
                  - $ref: '#/components/schemas/StaleTickets'
                  - $ref: '#/components/schemas/DeadLetterCount'
        '201': &appended
          description: The message's position, or the positions of the first and last lines.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            Location:
              description: The URL of the message, or of the first one.
              schema:
                type: string
          content:
            application/json:
              schema:
                type: object
                required: [revision]
                properties:
                  position: *position
                  first: *position
                  last: *position
                  revision:
                    $ref: '#/components/schemas/Revision'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '404':
          $ref: '#/components/responses/NoSuchGroup'
        '409':
          $ref: '#/components/responses/LogConflict'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '422':
          $ref: '#/components/responses/KeyReused'
        '429':
          $ref: '#/components/responses/QueueFull'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
    put:
      operationId: putLogSettings
      tags: [logs]
      summary: Set the log's retention limits, or create or change a group
      description: With `group`, the body has the settings to change. Without it, the body has only `keep`.
      parameters:
        - $ref: '#/components/parameters/group'
        - $ref: '#/components/parameters/sync'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                keep:
                  type: object
                  additionalProperties: false
                  properties:
                    messages:
                      type: integer
                      format: int64
                      minimum: 1
                    age:
                      $ref: '#/components/schemas/Duration'
                    bytes:
                      type: integer
                      format: int64
                      minimum: 1
                timeout:
                  description: How long a worker holds a message; 30 s at first.
                  $ref: '#/components/schemas/Duration'
                attempts:
                  description: Deliveries after which a message becomes a dead letter; 5 at first.
                  type: integer
                  minimum: 1
                  maximum: 1000000000
                trim:
                  description: Whether the log deletes the messages that all its groups have finished.
                  type: boolean
                from:
                  description: Where a new group starts, as a position or `now`. The default is the oldest message.
                  type: [string, integer]
                  pattern: '^([0-9]+|now)$'
                  minimum: 0
      responses:
        '200':
          description: The limits now in effect, or the group.
          content:
            application/json:
              schema:
                anyOf:
                  - type: object
                    required: [log, keep]
                  - $ref: '#/components/schemas/Group'
        '201':
          description: The group was created.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Group'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '409':
          $ref: '#/components/responses/Conflict'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
    delete:
      operationId: deleteLog
      tags: [logs]
      summary: Delete the log with its groups, or one group
      parameters:
        - $ref: '#/components/parameters/group'
        - $ref: '#/components/parameters/sync'
      responses:
        '204':
          description: The group or log was deleted. The next message of a deleted log gets position 1.
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '404':
          $ref: '#/components/responses/NotFound'
        '409':
          $ref: '#/components/responses/Conflict'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
  /v1/logs/{log}/{position}:
    parameters:
      - $ref: '#/components/parameters/log'
      - name: position
        in: path
        required: true
        schema:
          type: integer
          format: int64
          minimum: 1
          maximum: 9223372036854775807
    get:
      operationId: getLogMessage
      tags: [logs]
      summary: Get one message as it was sent
      responses:
        '200':
          description: The message, with its Content-Type.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
          content: *bytes
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '404':
          $ref: '#/components/responses/NotFound'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/snapshot:
    get:
      operationId: getSnapshot
      tags: [node]
      summary: Take a snapshot of the cluster
      description: |
        One file with the keys and settings of all maps, and the ordered logs. Writes continue during the snapshot: a
        key that doesn't change meanwhile is included exactly once, and each map in mode `atomic` is saved at a single
        point in time. A truncated response is not a complete snapshot.
      parameters:
        - name: partial
          in: query
          description: |
            Allow a snapshot without a majority. Affected partitions are read from this node's replicas, or omitted.
          schema:
            type: boolean
            default: false
      responses:
        '200':
          description: The snapshot, sent at up to `limits.catchUpRate` bytes per second.
          content:
            application/octet-stream:
              schema:
                type: string
                format: binary
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '503':
          $ref: '#/components/responses/Unavailable'
    post:
      operationId: restoreSnapshot
      tags: [node]
      summary: Restore a snapshot
      description: |
        The whole snapshot is verified first; if it is damaged, nothing is written. Existing keys, logs and settings are
        kept. After an error it may be partly restored; send it again. It is limited to 1 MiB plus `limits.editedValue`,
        and to `limits.batchOperations` keys and messages; use `kvd restore` for larger snapshots.
      parameters:
        - name: epoch
          in: query
          description: Raises new revisions above this epoch. The status is 503 until that is done.
          schema:
            type: integer
            minimum: 0
            maximum: 3221225472
        - name: stage
          in: query
          description: |
            For a restore in several requests. `first` defers settings that could refuse data until they are sent again.
            `last` waits until all data is on disk, if the cluster has data directories and a map with `sync`.
          schema:
            type: string
            enum: [first, last]
        - name: replace
          in: query
          description: Whether to replace existing keys, logs and settings.
          schema:
            type: boolean
            default: false
      requestBody:
        required: true
        content:
          application/octet-stream:
            schema:
              type: string
              format: binary
      responses:
        '200':
          description: The numbers of keys and messages that were written, were kept unchanged, or had expired.
          content:
            application/json:
              schema:
                type: object
                required: [written, kept, expired]
                properties:
                  written:
                    type: integer
                    minimum: 0
                  kept:
                    type: integer
                    minimum: 0
                  kept_modes:
                    description: The number of maps that kept their mode, since the saved one would hide their keys.
                    type: integer
                    minimum: 1
                  expired:
                    type: integer
                    minimum: 0
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/watch:
    get:
      operationId: watch
      tags: [maps]
      summary: Watch a map
      description: |
        Streams the keys of a map, a `mark` event, and then every change. The stream stays open. `Last-Event-ID` or
        `from` resumes after a mark.
      parameters:
        - name: map
          in: query
          description: The map's name, or `default`.
          schema:
            type: string
        - name: prefix
          in: query
          description: Only keys with this prefix.
          schema:
            type: string
        - name: from
          in: query
          description: The id of a mark, or `now` for changes only.
          schema:
            type: string
        - name: values
          in: query
          description: Whether events include values.
          schema:
            type: boolean
            default: true
        - name: Kvd-Keepalive
          in: header
          description: Whether the stream gets the comment `:keepalive` with its age in milliseconds every second.
          schema:
            type: boolean
            default: false
      responses:
        '200':
          description: The event stream.
          content:
            text/event-stream:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '503':
          $ref: '#/components/responses/Unavailable'
  /messages:
    get:
      operationId: readMessages
      tags: [logs]
      summary: Read the log `messages`
      description: Returns the first 10000 messages at most.
      parameters:
        - name: from
          in: query
          description: The first position, a count from the end such as `-50`, or `now` for new messages only.
          schema:
            type: string
            pattern: '^(-?[0-9]{1,18}|now)$'
        - name: limit
          in: query
          description: The maximum number of messages.
          schema:
            type: integer
            format: int64
            minimum: 1
            maximum: 9223372036854775807
        - *logWait
      responses:
        '200':
          description: The data of each message, in order.
          content:
            application/json:
              schema:
                type: object
                required: [data]
                properties:
                  data:
                    type: array
                    items: {}
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '503':
          $ref: '#/components/responses/Unavailable'
    post:
      operationId: appendMessage
      tags: [logs]
      summary: Append to the log `messages`
      parameters:
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/sync'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/idempotencyKey'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [data]
              properties:
                data: {}
                meta:
                  type: object
                  properties:
                    concern:
                      type: integer
                      description: How many nodes must hold the message before the response. A different `w` is an error.
                      minimum: 1
                      maximum: 1024
      responses:
        '201': *appended
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '409':
          $ref: '#/components/responses/PositionUnknown'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '422':
          $ref: '#/components/responses/KeyReused'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
  /:
    get:
      operationId: getStatus
      security: []
      tags: [node]
      summary: Get the node's identity and status
      description: Browsers (requests that accept `application/xhtml+xml`) get the dashboard instead, with an ETag.
      responses:
        '200':
          description: The node's status; `goose` is the cluster's leader. There is at most one.
          content:
            application/json:
              schema:
                type: object
                required: [status, node, leader, cluster, epoch, quorum, version, cores, uptime_seconds]
                properties:
                  status:
                    type: string
                    enum: [goose, duck]
                  node: &node
                    allOf:
                      - $ref: '#/components/schemas/Named'
                    required: [state]
                    properties:
                      state:
                        type: string
                        enum: [seeking, joining, active, down, leaving]
                      waiting:
                        type: string
                        description: |
                          Why a node in state `seeking` is waiting, and the remedy. Present only while it waits.
                  leader: &leader
                    type: [string, 'null']
                    description: The leader's name; null if no leader is known.
                  cluster: &cluster
                    type: object
                    required: [name, id]
                    properties:
                      name:
                        type: string
                      id:
                        type: [string, 'null']
                        description: 32 hexadecimal digits; null during cluster discovery.
                  epoch: &epoch
                    type: integer
                    minimum: 0
                    description: The number of topology changes known to this node.
                  quorum: &quorum
                    type: boolean
                    description: Whether the node can reach a majority. If not, it is read-only.
                  version:
                    type: string
                  cores:
                    type: integer
                    minimum: 1
                  uptime_seconds:
                    type: integer
                    minimum: 0
  /health:
    get:
      operationId: getHealth
      security: []
      tags: [node]
      summary: Get the cluster's health as this node sees it
      responses:
        '200':
          description: |
            The node accepts writes. `degraded` if another member isn't healthy, a partition is stalled, or another
            cluster has the same name.
          content: &health
            application/json:
              schema:
                type: object
                required: [status, role, quorum, state, stalled, warnings, nodes]
                properties:
                  status:
                    type: string
                    enum: [healthy, degraded, read-only]
                  role:
                    type: string
                    enum: [goose, duck]
                  quorum: *quorum
                  state:
                    type: string
                  stalled:
                    type: integer
                    description: Partitions that reject writes because too few of their replicas are up.
                  warnings:
                    type: array
                    description: Warnings for the operator, with remedies.
                    items:
                      type: string
                  nodes:
                    type: object
                    description: The other members by name, including dead ones removed in the last 10 minutes.
                    additionalProperties:
                      type: object
                      required: [status, failed_attempts, state, id]
                      properties:
                        status: &healthStatus
                          type: string
                          enum: [Healthy, Suspected, Unhealthy]
                        failed_attempts:
                          type: integer
                          description: Consecutive failed pings.
                        state:
                          type: string
                          enum: [joining, active, down, leaving, removed]
                        id:
                          type: string
                        removed_seconds_ago:
                          type: integer
                  ready: &ready
                    type: boolean
                    description: Whether `/readyz` returns 200. Since version 0.5.0.
                  checks: &checks
                    type: array
                    description: The checks of `/readyz?verbose`. Since version 0.5.0.
                    items:
                      type: object
                      required: [name, status]
                      properties:
                        name:
                          type: string
                        status:
                          type: string
                          enum: [ok, warning, failed]
                        detail:
                          type: string
        '503':
          description: |
            The node cannot serve: one of the checks `cluster`, `quorum`, `service` and `data` has failed. The body has
            the same format.
          content: *health
  /livez:
    get:
      operationId: getLiveness
      security: []
      tags: [node]
      summary: Liveness probe
      responses:
        '200': &ok
          description: The check passed.
          content:
            text/plain; charset=utf-8:
              schema:
                type: string
        '503':
          description: A thread is stuck, and other nodes can replace this node's replicas and vote.
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/Problem'
  /readyz:
    get:
      operationId: getReadiness
      security: []
      tags: [node]
      summary: Readiness probe
      parameters:
        - name: verbose
          in: query
          description: Lists the individual checks; takes no value.
          allowEmptyValue: true
          schema:
            type: string
      responses:
        '200': *ok
        '400':
          $ref: '#/components/responses/BadRequest'
        '503':
          description: |
            The node is discovering or joining its cluster, is still receiving replicas, can't reach all owners yet, has
            no majority, has failed links or a stuck thread, or is leaving; or another cluster with the same name has
            more members. A node that has joined also stays unready until another node can stop safely, that is, while
            it lacks memory for its replicas or a vote that is due to it, or other nodes lack their replicas.
            With `verbose` the body is plain text.
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/Problem'
            text/plain; charset=utf-8:
              schema:
                type: string
  /v1/cluster:
    get:
      operationId: getCluster
      tags: [node]
      summary: Get this node's view of the cluster, and its own statistics
      parameters:
        - name: data
          in: query
          description: Also returns a checksum of each partition's data; takes no value.
          allowEmptyValue: true
          schema:
            type: string
      responses:
        '400':
          $ref: '#/components/responses/BadRequest'
        '200':
          description: The cluster state. An isolated node returns its last known state, with `quorum` false.
          content:
            application/json:
              schema:
                type: object
                required:
                  [node, leader, cluster, epoch, quorum, version, level, term, written, commits, keys, topology, checksum, members, partitions, rivals, warnings]
                properties:
                  node: *node
                  leader: *leader
                  cluster: *cluster
                  epoch: *epoch
                  quorum: *quorum
                  version:
                    type: string
                    description: The node's kvd version.
                  level:
                    type: integer
                    description: |
                      The feature level that all members support: 0 while any runs 0.1.0, at least 1 with 0.2.0 or
                      later. It never decreases.
                  term:
                    type: integer
                    description: The term in which the leader was elected.
                  written:
                    type: boolean
                    description: |
                      Whether the cluster has ever accepted a write. If not, it merges into a rival cluster (one with
                      the same name).
                  awaited_data:
                    type: [string, 'null']
                    description: The snapshot that the node is waiting for; `kvd recover` can skip it.
                  saved_data:
                    type: array
                    description: What the starting nodes have saved, the newest run first. Only while they wait for data.
                    items:
                      type: object
                      required: [node, run]
                      properties:
                        node: {type: string, description: The node's name or else its peer address.}
                        run: {type: string, description: Identifies the run of the cluster that wrote the data.}
                        time: {type: integer, description: Time of the last change in milliseconds since 1970.}
                        keys: {type: integer, description: The approximate number of keys in the journal.}
                  commits:
                    type: integer
                    description: Writes in this node's logs.
                  keys:
                    type: integer
                    description: Keys that this node holds.
                  topology:
                    type: [string, 'null']
                    description: A checksum of the member and partition state; equal on nodes with the same topology.
                  checksum:
                    type: [string, 'null']
                    description: |
                      A checksum of this node's data, computed on request. Null until it is computed, and while the data
                      is changing.
                  data:
                    type: object
                    description: |
                      With `data`: the checksum of the keys and values of each local partition, once computed, keyed by
                      the revision of its last record. Nodes at the same revision should have the same checksum.
                    additionalProperties:
                      type: string
                  recent_data:
                    type: object
                    description: |
                      With `data`: checksums of recent revisions. For about a second after such a request, nodes compute
                      them at the same instants, so that they can be compared while writes continue.
                    additionalProperties:
                      type: string
                  data_partitions:
                    type: integer
                    description: With `data`, the number of local partitions that have been written to.
                  members:
                    type: array
                    items:
                      type: object
                      required: [name, id, http, peer, state, status, failed_attempts, role, voter, partitions, replicas]
                      properties:
                        name:
                          type: string
                        id:
                          type: string
                        http:
                          type: [string, 'null']
                          description: Where clients reach it; its `--advertise` address if it has one.
                        internal_http:
                          type: [string, 'null']
                          description: Its own HTTP address. Present only if `http` is an advertised address.
                        binary:
                          type: string
                          description: The advertised address of the binary protocol, if any; otherwise use `peer`.
                        peer:
                          type: [string, 'null']
                        state:
                          type: string
                          enum: [joining, active, down, leaving]
                        status: *healthStatus
                        failed_attempts:
                          type: integer
                        role:
                          type: string
                          enum: [goose, duck]
                        voter:
                          type: boolean
                        version:
                          type: [string, 'null']
                          description: Its kvd version; null until reported, and for other nodes at level 0.
                        zone:
                          type: string
                          description: Its zone. Omitted if it has none, and for other nodes below feature level 2.
                        partitions:
                          type: integer
                          description: Partitions that it owns.
                        replicas:
                          type: integer
                          description: Partitions for which it is an in-sync replica.
                        memory:
                          type: integer
                          description: Its memory limit in bytes; 0 until reported.
                  partitions:
                    type: object
                    required: [total, active, fenced, stalled, lost, copies]
                    properties:
                      write_floor:
                        type: integer
                        description: The fewest copies that may confirm a majority write.
                      below_floor:
                        type: integer
                        description: Partitions that reject majority writes until a second node is up.
                    additionalProperties:
                      type: integer
                  rivals:
                    type: array
                    items:
                      type: object
                      required: [id, address, written, members]
                      properties:
                        members:
                          type: integer
                          description: Its number of nodes; 0 if unknown.
                  warnings:
                    type: array
                    items:
                      type: string
                  node_warnings:
                    type: array
                    description: The `warnings` that only this node can detect, such as its stalled copies.
                    items:
                      type: string
                  ready: *ready
                  checks: *checks
                  stalled_copies:
                    type: integer
                    description: Copies on this node that have made no progress for 10 s.
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
  /v1/usage:
    get:
      operationId: getUsage
      tags: [node]
      summary: Get the memory use and request counters of every member
      responses:
        '200':
          description: The statistics of the members that replied.
          content:
            application/json:
              schema:
                type: object
                required: [nodes, missing]
                properties:
                  nodes:
                    type: array
                    description: Counters reset when the node starts. A forwarded request is counted on both nodes.
                    items:
                      type: object
                      required: [name, id, memory_used, memory_limit, reads, writes, log_requests]
                      properties:
                        name:
                          type: string
                        id:
                          type: string
                        memory_used:
                          type: integer
                          description: Bytes in use, excluding those that compaction can reclaim.
                        memory_limit:
                          type: integer
                        reads:
                          type: integer
                        writes:
                          type: integer
                        log_requests:
                          type: integer
                  missing:
                    type: array
                    description: |
                      The names of the members that didn't reply. These are all other members until every node runs
                      version 0.3.0 or later.
                    items:
                      type: string
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
  /v1/top:
    get:
      operationId: getTop
      tags: [node]
      summary: Get the cluster's hot keys, largest keys, slow and failed requests, and clients
      description: A token that is limited to some maps sees only those, and no list of clients.
      parameters:
        - name: limit
          in: query
          description: The most rows of each list.
          schema: {type: integer, minimum: 1, maximum: 100, default: 10}
      responses:
        '200':
          description: The activity of the members that replied.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Top'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
  /v1/log-level:
    get:
      operationId: getLogLevel
      tags: [node]
      summary: Get this node's log level
      responses:
        '200':
          description: The current level.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/NodeLogLevel'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
    post:
      operationId: setLogLevel
      tags: [node]
      summary: Change this node's log level until it restarts
      description: Requires the role admin for all maps.
      parameters:
        - name: level
          in: query
          required: true
          schema:
            $ref: '#/components/schemas/LogLevel'
      responses:
        '200':
          description: The new level is in effect.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/NodeLogLevel'
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
  /v1/ring:
    get:
      operationId: getRing
      tags: [node]
      summary: Get the owner and replicas of a key's partition, or of all partitions
      parameters:
        - name: key
          in: query
          schema:
            type: string
            minLength: 1
            maxLength: 16384
        - name: map
          in: query
          description: The key's map, `default` if omitted. Requires `key`.
          schema:
            type: string
            pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,199}$'
      responses:
        '200':
          description: The key's partition; or, without `key`, all partitions in order and the nodes.
          content:
            application/json:
              schema:
                oneOf:
                  - type: object
                    required: [partition, owner, replicas, epoch]
                    properties:
                      partition:
                        type: integer
                        minimum: 0
                        maximum: 1023
                      owner:
                        type: [string, 'null']
                      replicas:
                        type: array
                        items:
                          type: string
                      epoch:
                        type: integer
                      state:
                        type: string
                        enum: [active, fenced, stalled]
                      http:
                        type: [string, 'null']
                  - type: object
                    required: [epoch, nodes, partitions]
                    properties:
                      epoch:
                        type: integer
                      nodes:
                        type: array
                        description: The members, with `name`, `id` and their addresses as in `/v1/cluster`.
                        items:
                          $ref: '#/components/schemas/Named'
                      partitions:
                        type: array
                        minItems: 1024
                        maxItems: 1024
                        items:
                          type: object
                          required: [owner, replicas, synced, epoch, state]
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/lost:
    get:
      operationId: listLostWrites
      tags: [node]
      summary: List acknowledged writes lost in failovers on all nodes, newest first
      description: |
        A failover can lose only writes that were acknowledged before a majority had them: with `w=1`, with a number
        below the majority, or in maps with few `replicas`. Each node keeps the last 4096 dropped writes per core until
        it exits. `partitions` lists the partitions that lost all replicas.
      parameters:
        - name: limit
          in: query
          schema:
            type: integer
            minimum: 1
            maximum: 1000
            default: 100
        - name: after
          in: query
          description: The `next` of the previous page.
          schema:
            type: string
            pattern: '^(0|[1-9][0-9]{0,17})-(0|[1-9][0-9]{0,2})-(0|[1-9][0-9]{0,8})-(0|[1-9][0-9]{0,17})$'
      responses:
        '200':
          description: A page.
          content:
            application/json:
              schema:
                type: object
                required: [lost, next, total, nodes, missing, partitions, incomplete]
                properties:
                  lost:
                    type: array
                    items:
                      type: object
                      required: [revision, partition, epoch, offset, map, key, operation, written, dropped, node, failover]
                      properties:
                        revision:
                          $ref: '#/components/schemas/Revision'
                        partition:
                          type: integer
                        epoch:
                          type: integer
                        offset:
                          type: integer
                        map:
                          type: string
                        key:
                          type: string
                          description: Truncated to 512 bytes.
                        operation:
                          type: string
                          enum: [put, delete]
                        written:
                          type: integer
                          description: Milliseconds since 1970, by the clock of the node that wrote it.
                        dropped:
                          type: integer
                          description: The same, by the clock of the node that dropped it.
                        node:
                          type: string
                          description: The node that dropped it.
                        failover:
                          type: object
                          description: The epoch that lacks the write, and the partition's owner in that epoch.
                          required: [epoch, owner]
                          properties:
                            epoch:
                              type: integer
                            owner:
                              type: string
                  next:
                    type: [string, 'null']
                  total:
                    type: integer
                    description: The number of writes that the responding nodes have dropped since they started.
                  nodes:
                    type: array
                    description: The nodes whose lost writes are listed.
                    items:
                      type: string
                  missing:
                    type: array
                    description: Members that didn't respond.
                    items:
                      type: string
                  partitions:
                    type: array
                    description: |
                      Partitions that restarted empty because all their nodes were dead, or unreachable for longer than
                      `abandonAfter`. All writes with an epoch below `before` are lost.
                    items:
                      type: object
                      required: [partition, before, times]
                      properties:
                        partition:
                          type: integer
                        before:
                          type: integer
                          description: The epoch of its latest restart.
                        times:
                          type: integer
                  restored:
                    type: object
                    description: The snapshot that the cluster was created from, if any.
                    required: [time, final, complete]
                    properties:
                      time:
                        type: integer
                        description: When the snapshot started, in milliseconds since 1970.
                      final:
                        type: boolean
                        description: Whether it has every write of the previous cluster.
                      complete:
                        type: boolean
                        description: Whether all of it was restored.
                  incomplete:
                    type: array
                    description: |
                      Partitions that continued without a majority of their replicas because the other nodes are
                      permanently lost. Writes with an epoch below `before` that only those nodes had are missing.
                      Reported as long as a node that was a member at the time is running.
                    items:
                      type: object
                      required: [partition, before]
                      properties:
                        partition:
                          type: integer
                        before:
                          type: integer
                          description: The epoch in which it continued.
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
  /v1/recover:
    post:
      operationId: recover
      tags: [node]
      summary: Continue without permanently lost members
      description: |
        A cluster waits for members that hold data and may return, unless other nodes have taken their addresses. This
        request ends the wait: partitions continue with the remaining replicas, and writes that only the lost members
        had are lost (`incomplete` in `/v1/lost`). The lost members must not be running. If there is no leader, send the
        request to every remaining node, as `kvd recover` does. It is safe to repeat. It also removes a member that a
        cluster of three keeps although it is down.
      parameters:
        - name: lost
          in: query
          description: Comma-separated names or ids of the lost members. Either this or `data` is required.
          schema:
            type: string
            minLength: 1
        - name: data
          in: query
          description: Continue without the snapshot that the node is waiting for (`awaited_data` in `/v1/cluster`).
          schema:
            type: boolean
        - name: keep
          in: query
          description: Start with this node's data, although other starting nodes have a different history.
          schema:
            type: boolean
      responses:
        '204':
          description: The node no longer waits for the snapshot.
        '200':
          description: The node treats the members as lost. Once the others elect a leader without them, that is final.
          content:
            application/json:
              schema:
                type: object
                required: [lost, stalled, quorum]
                properties:
                  lost:
                    type: array
                    items:
                      type: object
                      required: [name, id]
                      properties:
                        name:
                          type: string
                        id:
                          type: string
                  stalled:
                    type: integer
                    description: Partitions that don't accept writes yet.
                  quorum: *quorum
        '400':
          $ref: '#/components/responses/BadRequest'
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
        '409':
          description: |
            The cluster isn't waiting for lost members, or a listed node is reachable or not a member. Nothing changed.
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/Problem'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/session:
    post:
      operationId: startSession
      tags: [node]
      summary: Start a session with the token of this request
      description: |
        For browsers, whose `EventSource` can't send `Authorization`. The cookie replaces that header for 12 hours.
      responses:
        '204':
          description: The cookie is set. It is hidden from scripts and not sent with cross-site requests.
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
    delete:
      operationId: endSession
      tags: [node]
      summary: Remove the cookie
      responses:
        '204':
          description: The cookie was removed.
  /metrics:
    get:
      operationId: getMetrics
      tags: [node]
      summary: Get counters and latency histograms in the Prometheus text format 0.0.4
      responses:
        '200':
          description: The metrics, summed over all cores.
          content:
            text/plain; version=0.0.4; charset=utf-8:
              schema:
                type: string
        '401':
          $ref: '#/components/responses/Unauthorized'
        '403':
          $ref: '#/components/responses/Forbidden'
components:
  securitySchemes:
    bearerToken:
      type: http
      scheme: bearer
      description: A token of the node's `--token-file`. A node without that option needs none.
    basicToken:
      type: http
      scheme: basic
      description: The same token as the password, with any user name. Nodes issue no Basic challenge.
  parameters:
    key:
      name: key
      in: path
      required: true
      description: The key, at most `limits.key` bytes (16 KiB) after percent-decoding.
      schema:
        type: string
        minLength: 1
        maxLength: 16384
    map:
      name: map
      in: path
      required: true
      schema:
        type: string
        pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,199}$'
    log:
      name: log
      in: path
      required: true
      schema:
        type: string
        pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,199}$'
    group:
      name: group
      in: query
      description: Directs the request to this consumer group of the log.
      schema:
        type: string
        pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$'
    at:
      name: at
      in: query
      description: |
        A JSON Pointer (RFC 6901). In a PUT, `-` appends to an array. With `op=incr`, the number at the pointer is
        incremented. Can't be combined with `op=append`.
      schema:
        type: string
        pattern: '^(/([^~/]|~[01])*)*$'
    op:
      name: op
      in: query
      schema:
        type: string
        enum: [incr, append, touch]
    touch:
      name: touch
      in: query
      description: Sets a new time to live, in the format of `ttl`. The ETag doesn't change. Requires write access.
      schema:
        type: string
        pattern: '^0*[1-9][0-9]*([mM][sS]|[smhdSMHD])?$'
    by:
      name: by
      in: query
      description: The amount that `op=incr` adds; 1 if omitted.
      schema:
        type: integer
        format: int64
        minimum: -9223372036854775808
        maximum: 9223372036854775807
    min:
      name: min
      in: query
      description: The minimum result of `op=incr` with a negative `by`; below it the status is 409. At most `max`.
      schema: &bound
        type: integer
        format: int64
        minimum: -9223372036854775808
        maximum: 9223372036854775807
    max:
      name: max
      in: query
      description: The maximum result of `op=incr`; above it the status is 409.
      schema: *bound
    renew:
      name: renew
      in: query
      description: If `false`, an existing key keeps its time to live, and `ttl` applies only to new keys.
      schema:
        type: boolean
    ttl:
      name: ttl
      in: query
      description: |
        Time to live: a positive integer with the unit ms, s (the default), m, h or d. At most 10^15 ms. With `none`,
        a new value doesn't get its map's default.
      schema:
        type: string
        pattern: '^(none|0*[1-9][0-9]*([mM][sS]|[smhdSMHD])?)$'
    w:
      name: w
      in: query
      description: |
        Write concern: how many nodes must hold the write before it is acknowledged, at most 1024. The default is a
        majority of the replicas. If the concern can't currently be met, the status is 503 and nothing is applied; if it
        isn't met in time, 504. A single node satisfies 1, majority and all.
      schema:
        type: string
        pattern: '^(0*([1-9][0-9]{0,2}|10[01][0-9]|102[0-4])|majority|all)$'
    sync:
      name: sync
      in: query
      description: |
        Acknowledge the write only once a majority of its copies is on disk. Without data directories the status is
        409. `false` does not override the map's setting.
      schema:
        type: boolean
    timeout:
      name: timeout
      in: query
      description: |
        The request timeout: positive and at most a day; 5 s by default (limits.writeTimeout). A write gets 504 if its
        write concern isn't met in time or the owner doesn't respond. It has no effect on a single node.
      schema:
        type: string
        pattern: '^[0-9]+([mM][sS]|[smhdSMHD])?$'
    read:
      name: read
      in: query
      description: |
        Read level. `local` reads the nearest replica, with `Kvd-Stale` if it may be out of date. `committed` reads from
        the owner, and waits until no failover can roll the value back. `linearizable` also confirms with a majority
        that no other node has acknowledged a newer value. The status is 503 if the level can't be met, and 504 on
        timeout. On a single node all three are equivalent.
      schema:
        type: string
        enum: [local, committed, linearizable]
    redirect:
      name: redirect
      in: query
      description: If this node has no replica, redirect to the key's owner (307) instead of forwarding the request.
      schema:
        type: boolean
    minRevision:
      name: min-revision
      in: query
      description: |
        A revision of this key's partition: an ETag without quotes. A read waits until the serving node has it, and gets
        503 after `timeout`. A single node doesn't wait.
      schema:
        $ref: '#/components/schemas/Revision'
    ifMatch:
      name: If-Match
      in: header
      schema:
        $ref: '#/components/schemas/EntityTags'
    ifNoneMatch:
      name: If-None-Match
      in: header
      schema:
        $ref: '#/components/schemas/EntityTags'
    prefer:
      name: Prefer
      in: header
      description: With `return=representation`, the response is the key's previous value, with its Content-Type.
      schema:
        type: string
        enum: [return=representation, return=minimal]
    idempotencyKey:
      name: Idempotency-Key
      in: header
      description: |
        A write that repeats an idempotency key in the same partition returns the first result and changes nothing. A
        different write with that key gets 422; `w`, `timeout`, `read` and `min-revision` may differ. Results are kept
        for at least 30 seconds and at most `limits.idempotencyWindow` (10 minutes). If there is no memory for another
        result, the write gets 503. Server
        errors (5xx) aren't kept.
      schema:
        type: string
        pattern: '^[!-~]{1,255}$'
    namePrefix:
      name: prefix
      in: query
      description: Only names with this prefix.
      schema:
        type: string
    nameAfter:
      name: after
      in: query
      description: Only names that sort after this, byte by byte. Pass the `next` of the previous page.
      schema:
        type: string
    nameLimit:
      name: limit
      in: query
      description: The maximum number of entries. A page may be shorter and still have a `next`.
      schema:
        type: integer
        minimum: 1
        maximum: 1000
        default: 1000
  headers:
    Kvd-Stale:
      description: |
        The response may lack acknowledged writes. `replica`: another node owns the key, and writes in flight are
        missing. `cut-off`: this node can't reach a majority, and the others may have continued without it.
      schema:
        type: string
        enum: [replica, cut-off]
    ETag:
      description: The revision as a strong entity tag.
      required: true
      schema:
        type: string
        pattern: '^"[0-9]{1,4}-[0-9]+-[0-9]+"$'
    Idempotency-Replayed:
      description: The result was replayed from an earlier request with this Idempotency-Key.
      schema:
        const: 'true'
    Kvd-TTL:
      description: The value's remaining time to live, if it has one. An increment reports it too, also with 409.
      schema:
        type: string
        pattern: '^[0-9]+ms$'
    Cache-Control:
      description: The map's setting `cache-control`, or `no-cache`.
      schema:
        type: string
    Content-Encoding:
      description: The encoding with which the value was stored, if any.
      schema:
        type: string
    Content-Range:
      description: The selected bytes and the value's length, as in `bytes 0-99/1000`.
      schema:
        type: string
    Kvd-Handler:
      description: Is `true` if a worker chose a status that could be taken for the node's. Do not retry it.
      schema:
        type: string
  schemas:
    LogLevel:
      type: string
      enum: [trace, debug, info, notice, warning, error, critical]
    NodeLogLevel:
      type: object
      required: [node, level]
      properties:
        node: {type: string}
        level: {$ref: '#/components/schemas/LogLevel'}
    Top:
      allOf:
        - $ref: '#/components/schemas/TopTotals'
        - type: object
          required: [time, window_seconds, nodes, missing, hot_keys, maps, largest_keys, scanning, slow_requests,
                     failed_requests, clients]
          properties:
            time: {type: integer, description: Milliseconds since 1970.}
            window_seconds: {type: integer, description: The period that all counts of requests cover.}
            nodes:
              type: array
              items:
                allOf:
                  - $ref: '#/components/schemas/TopTotals'
                  - {type: object, required: [name], properties: {name: {type: string}}}
            missing:
              type: array
              description: The members that didn't reply; all others until every node runs version 0.4.0 or later.
              items: {type: string}
            hot_keys: {type: array, items: {$ref: '#/components/schemas/TopTraffic'}}
            maps: {type: array, items: {$ref: '#/components/schemas/TopTraffic'}}
            largest_keys:
              type: array
              items:
                allOf:
                  - $ref: '#/components/schemas/TopTarget'
                  - {type: object, required: [bytes], properties: {bytes: {type: integer}}}
            scanning: {type: boolean, description: Whether `largest_keys` may still lack values below 32 KiB.}
            slow_requests: {type: array, items: {$ref: '#/components/schemas/TopRequest'}}
            failed_requests: {type: array, items: {$ref: '#/components/schemas/TopRequest'}}
            clients: {type: array, items: {$ref: '#/components/schemas/TopClient'}}
    TopTotals:
      type: object
      required: [requests, slow, failed, connections]
      properties:
        requests: {type: integer, description: Estimated operations on the maps and logs that the token covers.}
        slow: {type: integer, description: "Slow requests for any map or log, as in the metrics."}
        failed: {type: integer, description: "Failed requests for any map or log, as in the metrics."}
        connections: {type: integer}
    TopTarget:
      type: object
      description: A key, a map or a log. All fields are absent if the target is unknown.
      properties:
        map: {type: string}
        log: {type: string}
        key: {type: string}
        truncated: {type: boolean, description: The key is longer than the 200 bytes shown.}
    TopTraffic:
      allOf:
        - $ref: '#/components/schemas/TopTarget'
        - type: object
          required: [reads, writes, written_bytes, top_client]
          properties:
            reads: {type: integer}
            writes: {type: integer}
            written_bytes: {type: integer}
            top_client: {type: [string, 'null'], description: The host that sent the most to any one core.}
    TopRequest:
      allOf:
        - $ref: '#/components/schemas/TopTarget'
        - type: object
          required: [time, node, client, route, duration_ms]
          properties:
            time: {type: integer, description: 'When it ended, in milliseconds since 1970.'}
            node: {type: string}
            client: {type: [string, 'null']}
            route: {type: string, description: As in the label of `kvd_requests_total`.}
            status: {type: integer}
            duration_ms: {type: integer}
            waited_for: {type: string, enum: [client, node, owner, failover, replicas, worker]}
            error: {type: string}
    TopClient:
      type: object
      required: [node, address, protocol, state, stalled_ms, age_ms, idle_ms, requests, pending, unsent_bytes]
      properties:
        node: {type: string}
        address: {type: [string, 'null']}
        protocol: {type: string, enum: [http, binary]}
        state: {type: string, enum: [idle, active, waiting, streaming, reading, sending]}
        stalled_ms: {type: integer, description: How long the node has waited for it in the last two states.}
        age_ms: {type: integer}
        idle_ms: {type: integer}
        requests: {type: integer}
        pending: {type: integer, description: Requests that have no response yet.}
        unsent_bytes: {type: integer}
    JSONObject:
      type: object
      additionalProperties: true
    JobType:
      type: string
      pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,199}$'
    Job:
      description: A request for a worker.
      type: object
      required: [ticket, type, key, body, value]
      additionalProperties: false
      properties:
        ticket:
          $ref: '#/components/schemas/Revision'
        type:
          type: string
        key:
          type: string
        body:
          description: |
            The request body: JSON if its Content-Type is JSON, otherwise a string.
        value:
          description: The key's value, in the same form; null if it has none.
        removes:
          description: In a map in mode `checked`, the write to validate is a deletion.
          type: boolean
        base64:
          description: |
            `body` and `value` are base64-encoded because one of them isn't text.
          type: boolean
    JobAnswer:
      description: A worker's result for a request.
      type: object
      additionalProperties: false
      properties:
        value:
          description: The key's new value. A string is stored as text, anything else as JSON; null deletes the key.
        reply:
          description: The reply to the sender, in the same form.
        status:
          description: The status for the sender. With an error status the key is unchanged.
          type: integer
          enum: [200, 201, 202, 204, 400, 401, 402, 403, 404, 405, 406, 408, 409, 410, 411, 412, 413, 414, 415, 416,
            417, 421, 422, 423, 424, 425, 428, 429, 431, 451, 500, 501, 502, 503, 504, 505, 507]
          default: 200
        ttl:
          description: The new value's time to live.
          type: string
          pattern: '^[1-9][0-9]{0,5}(ms|[smhd])?$'
        base64:
          description: |
            `value` and `reply` are base64 strings (RFC 4648).
          type: boolean
    Revision:
      type: string
      pattern: '^(0|[1-9][0-9]{0,2}|10[01][0-9]|102[0-3])-(0|[1-9][0-9]{0,8})-(0|[1-9][0-9]{0,17})$'
    EntityTags:
      description: Either `*` or a comma-separated list of quoted entity tags (RFC 9110, section 13.1).
      type: string
      pattern: '^(\*|(W/)?"[!#-~]*"(, ?(W/)?"[!#-~]*")*)$'
      examples: ['*', '"17-1-42"']
    Problem:
      type: object
      required: [type, title, status, detail]
      properties:
        type:
          const: about:blank
        title:
          type: string
          minLength: 1
        status:
          type: integer
          minimum: 400
          maximum: 599
        code:
          description: A stable name for the cause, such as `condition-failed` or `lapsed`.
          type: string
        detail:
          type: string
          minLength: 10
    Named:
      type: object
      required: [name, id]
      properties:
        name:
          type: string
        id:
          type: string
          pattern: '^[0-9a-f]{32}$'
    Duration:
      description: A string in the format of the `ttl` query parameter, where 0 means none, or a number of seconds.
      type: [string, integer]
      pattern: '^[0-9]+([mM][sS]|[smhdSMHD])?$'
      minimum: 0
      maximum: 1000000000000
    MapSettings:
      type: object
      additionalProperties: false
      properties:
        replicas:
          type: [integer, 'null']
          minimum: 1
          maximum: 64
        mode:
          type: string
          enum: [replicated, cache, atomic, checked]
        ttl:
          $ref: '#/components/schemas/Duration'
        history:
          description: A number of bytes, or a string such as 64MiB; units are powers of 1024.
          type: [string, integer]
          pattern: '^[0-9]+([kKmMgGtT]([iI]?[bB]|[iI])?|[bB])?$'
          minimum: 0
          maximum: 4611686018427387904
        evict:
          description: Whether the map's keys may be evicted. By default, `--evict` decides.
          type: [boolean, 'null']
        quota:
          description: The memory for one copy of the map, in the same form as `history`; 0 for no limit.
          type: [string, integer]
          pattern: '^[0-9]+([kKmMgGtT]([iI]?[bB]|[iI])?|[bB])?$'
          minimum: 0
          maximum: 4611686018427387904
        sync:
          description: Whether every write behaves as with `sync=true`. Invalid in mode `cache`.
          type: [boolean, 'null']
        lease:
          description: Whether keys outlive an outage in which nobody could renew them. Invalid in mode `cache`.
          type: [boolean, 'null']
        read:
          description: The lowest read level of the map's keys and listings. Not for the map `default`.
          type: string
          enum: [local, committed, linearizable]
        cache-control:
          description: The Cache-Control of the map's values. Not for the map `default`.
          type: [string, 'null']
          pattern: '^[ -~]*$'
          maxLength: 128
    MapSettingsShown:
      type: object
      required: [replicas, mode, ttl, history]
      properties:
        replicas:
          type: [integer, 'null']
        mode:
          type: string
          enum: [replicated, cache, atomic, checked]
        ttl:
          type: string
          pattern: '^[0-9]+(ms|s|m|h)$'
        history:
          type: integer
          minimum: 0
        evict:
          type: boolean
        quota:
          type: integer
          minimum: 1
        sync:
          type: boolean
        lease:
          type: boolean
        read:
          type: string
          enum: [committed, linearizable]
        cache-control:
          type: string
    MapSummary:
      type: object
      required: [name, keys, settings]
      additionalProperties: false
      properties:
        name:
          type: string
        keys:
          description: The number of keys, not counting replicas.
          type: integer
          minimum: 0
        bytes:
          description: The size of the map's records, not counting replicas. It needs 0.4.0 on all nodes.
          type: integer
          minimum: 0
        index_bytes:
          description: The size of the map's indexes, summed over all nodes. Omitted if the map has none.
          type: integer
          minimum: 1
        evictions:
          description: Keys that the running nodes have evicted from the map.
          type: integer
          minimum: 0
        settings:
          $ref: '#/components/schemas/MapSettingsShown'
    LogSummary:
      type: object
      required: [name, messages, bytes, first, last, keep]
      additionalProperties: false
      properties:
        name:
          type: string
        messages:
          description: The number of messages that can be read.
          type: integer
          minimum: 0
        bytes:
          description: The memory that the messages take on one node, which is what `keep.bytes` limits.
          type: integer
          minimum: 0
        first:
          description: The position of the oldest message; `last` + 1 if the log is empty.
          type: integer
          minimum: 1
        last:
          description: The position of the newest message; 0 if there has been none.
          type: integer
          minimum: 0
        keep:
          description: The retention limits that are set.
          type: object
          additionalProperties: false
          properties:
            messages:
              type: integer
            age:
              type: string
            bytes:
              type: integer
        groups:
          description: The number of consumer groups. Omitted if the log has none.
          type: integer
          minimum: 1
    Tickets:
      type: string
      pattern: '^[A-Za-z0-9._,-]+$'
    Group:
      description: The settings and figures of a consumer group.
      type: object
      required: [group, timeout, attempts, trim, backlog, taken, age_ms, dead]
      properties:
        group:
          type: string
        timeout:
          type: string
        attempts:
          type: integer
        trim:
          type: boolean
        backlog:
          description: Messages that are neither finished nor dead.
          type: integer
        taken:
          description: Those of the backlog that a worker holds or has given back.
          type: integer
        age_ms:
          description: The age of the oldest message in the backlog.
          type: integer
        dead:
          description: The number of dead letters.
          type: integer
    Groups:
      description: All groups of a log.
      type: object
      required: [groups]
      properties:
        groups:
          type: array
          items:
            $ref: '#/components/schemas/Group'
    Delivery:
      description: A taken message or a dead letter.
      type: object
      required: [position, attempt, time, value]
      properties:
        position:
          type: integer
        attempt:
          type: integer
        ticket:
          description: Names this delivery. Dead letters have none.
          type: string
        time:
          type: integer
        type:
          type: string
        value:
          description: The message, as in a page of the log.
        base64:
          type: boolean
    TakenMessages:
      description: The result of `op=take`; empty if the wait has ended.
      type: object
      required: [messages]
      properties:
        messages:
          type: array
          items:
            $ref: '#/components/schemas/Delivery'
    DeadLetters:
      description: A page of dead letters.
      type: object
      required: [messages, next]
      properties:
        messages:
          type: array
          items:
            $ref: '#/components/schemas/Delivery'
        next:
          description: The `from` of the next page.
          type: [integer, 'null']
    StaleTickets:
      description: The result of `done`, `retry` and `touch`.
      type: object
      required: [stale]
      properties:
        stale:
          description: The positions of the tickets that were no longer valid.
          type: array
          items:
            type: integer
    DeadLetterCount:
      description: The result of `op=requeue` and `op=discard`.
      type: object
      required: [count]
      properties:
        count:
          type: integer
    PatchOperation:
      type: object
      required: [op, path]
      properties:
        op:
          type: string
          enum: [add, remove, replace, move, copy, test]
        path:
          $ref: '#/components/schemas/Pointer'
        from:
          $ref: '#/components/schemas/Pointer'
        value: {}
    Pointer:
      type: string
      pattern: '^(/([^~/]|~[01])*)*$'
    BatchOperations:
      type: array
      maxItems: 10000
      items:
        $ref: '#/components/schemas/BatchOperation'
    BatchOperation:
      type: object
      required: [op, key]
      additionalProperties: false
      properties:
        op:
          type: string
          enum: [put, get, delete, incr]
        map:
          type: string
          pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,199}$'
          default: default
        key:
          type: string
          minLength: 1
          maxLength: 16384
        value:
          description: Required for `put`, and valid only there. A string is stored as text, anything else as JSON.
        base64:
          description: The value is a base64 string (RFC 4648), which is decoded before it is stored.
          type: boolean
          default: false
        by:
          type: integer
          format: int64
          minimum: -9223372036854775808
          maximum: 9223372036854775807
          default: 1
        min: *bound
        max: *bound
        ttl:
          $ref: '#/components/schemas/Duration'
          description: Only for `put` and `incr`; any other operation gets 400.
        renew:
          type: boolean
          default: true
        w:
          type: [string, integer]
          pattern: '^(0*([1-9][0-9]{0,2}|10[01][0-9]|102[0-4])|majority|all)$'
          minimum: 1
          maximum: 1024
        sync:
          type: boolean
        read:
          type: string
          enum: [local, committed, linearizable]
        if-match: &tags
          description: Same as the header; a single ETag may be unquoted.
          type: string
          pattern: '^(\*|[0-9]{1,4}-[0-9]{1,10}-[0-9]{1,15}|"[0-9]{1,4}-[0-9]{1,10}-[0-9]{1,15}")$'
        if-none-match: *tags
      if:
        properties:
          op:
            const: put
      then:
        required: [value]
    BatchResult:
      type: object
      required: [status]
      properties:
        stale:
          description: Same as the `Kvd-Stale` header.
          type: string
          enum: [replica, cut-off]
        status:
          type: integer
          minimum: 200
          maximum: 599
        etag:
          $ref: '#/components/schemas/Revision'
        value:
          type: string
        base64:
          description: The value isn't UTF-8 and is base64-encoded.
          type: boolean
        code:
          description: As in a problem document; absent with status 404.
          type: string
        detail:
          type: string
      additionalProperties: false
  responses:
    Created:
      description: The key was created. `op=incr` returns the sum.
      headers:
        ETag:
          $ref: '#/components/headers/ETag'
        Kvd-TTL:
          $ref: '#/components/headers/Kvd-TTL'
        Idempotency-Replayed:
          $ref: '#/components/headers/Idempotency-Replayed'
      content:
        text/plain; charset=utf-8:
          schema:
            type: string
    Replaced:
      description: |
        The value was replaced or edited. `op=incr` returns the sum; with `Prefer`, the body is the previous value.
      headers:
        ETag:
          $ref: '#/components/headers/ETag'
        Kvd-TTL:
          $ref: '#/components/headers/Kvd-TTL'
        Idempotency-Replayed:
          $ref: '#/components/headers/Idempotency-Replayed'
      content: *bytes
    Methods:
      description: The methods that the resource allows.
      headers:
        Allow:
          required: true
          schema:
            type: string
        Accept-Patch:
          schema:
            type: string
    BadRequest:
      description: The request is malformed. Nothing changed.
      content: &problem
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
    NotFound:
      description: There is no such key, or nothing at the pointer.
      content: *problem
    NoSuchGroup:
      description: The log has no such group.
      content: *problem
    QueueFull:
      description: Not applied. Unfinished messages have reached the log's limits, or too many requests are waiting.
      content: *problem
    LogConflict:
      description: |
        No ticket holds its message any more, requeued messages prevent a discard, the position of a repeated append
        is no longer known, or the write needs `sync` and there are no data directories.
      content: *problem
    RangeNotSatisfiable:
      description: The range is malformed, or beyond the value.
      headers:
        Content-Range:
          $ref: '#/components/headers/Content-Range'
      content: *problem
    UnsupportedEncoding:
      description: The request has a Content-Encoding, but does not store a whole value.
      content: *problem
    HandlerError:
      description: With `send`, any error status that the worker chose.
      headers:
        Kvd-Handler:
          $ref: '#/components/headers/Kvd-Handler'
      content: *problem
    Conflict:
      description: |
        The operation can't be applied: the value isn't JSON or lacks the structure that the pointer or patch requires,
        a `test` failed, the value isn't an integer, the sum would overflow or exceed `min` or `max`, or the write needs
        `sync` and there are no data directories, or the value has a Content-Encoding. Nothing changed.
      headers:
        Kvd-TTL:
          $ref: '#/components/headers/Kvd-TTL'
      content: *problem
    PreconditionFailed:
      description: The If-Match or If-None-Match condition failed. Nothing changed.
      content: *problem
    ContentTooLarge:
      description: |
        The body, or the value before or after an edit, exceeds `limits.value`, `limits.editedValue` or
        `limits.batchBody`.
      content: *problem
    KeyTooLong:
      description: The key exceeds `limits.key`, or the request line exceeds `limits.head`.
      content: *problem
    UnsupportedPatch:
      description: The Content-Type is not a supported patch format.
      headers:
        Accept-Patch:
          required: true
          schema:
            type: string
      content: *problem
    Unauthorized:
      description: The node requires a token, and the request has none or an unknown one.
      content: *problem
    Forbidden:
      description: The token doesn't permit the request, or it is a cross-origin write.
      content: *problem
    PositionUnknown:
      description: |
        The append asks for `sync` and there are no data directories. Or a node before 0.4.0 applied it, and the log was
        deleted before the retry.
      content: *problem
    KeyReused:
      description: The Idempotency-Key was used for a different write.
      content: *problem
    HeadTooLarge:
      description: The headers exceed `limits.head`.
      content: *problem
    Unknown:
      description: |
        The write may have been applied, or may still be: the owner, or too many replicas, did not respond in time. Read
        the key, or retry with the same Idempotency-Key.
      content: *problem
    TooManyWaiting:
      description: |
        Not applied: this connection has more requests waiting for other nodes than the capacity left for all
        connections (limits.waitingAnswers). Read their responses first. In a batch, individual operations get this
        status.
      headers:
        Kvd-Handler:
          $ref: '#/components/headers/Kvd-Handler'
        Retry-After:
          required: true
          schema:
            type: integer
            minimum: 1
      content: *problem
    Unavailable:
      description: |
        Not applied: the node doesn't own the partition, is read-only, is still discovering its cluster or is
        overloaded; the write concern can't be met; or the map's mode changed while the value was being received. Retry.
      headers:
        Kvd-Handler:
          $ref: '#/components/headers/Kvd-Handler'
        Retry-After:
          required: true
          schema:
            type: integer
            minimum: 1
      content: *problem
    Full:
      description: |
        Not applied: memory is full on this node or on another replica of the key. Reads and deletions still work.
      content: *problem
