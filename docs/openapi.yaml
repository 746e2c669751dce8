openapi: 3.1.0
info:
  title: kvd
  version: 0.3.0
  summary: The HTTP API of a kvd node.
  license:
    name: Apache-2.0
    identifier: Apache-2.0
  description: |
    Values are bytes: what was put comes back as it was, with the Content-Type it was put with.

    - A key is the rest of the path, percent-decoded; it is UTF-8 and may contain slashes. Generic clients encode a slash
      in a path parameter as `%2F`, which names the same key as `/`.
    - The keys `livez`, `readyz`, `metrics`, `health`, `messages` and everything that begins with `v1/` are words of this
      API; as keys they are reached under `/v1/maps/default/{key}`. So are `.` and `..`, which clients resolve away.
    - HEAD goes wherever GET does and answers the same without the body. OPTIONS goes everywhere and names the methods.
    - What has content, and 304, says `Cache-Control: no-cache`: a cache may keep it, and asks before it uses it.
    - A write with a header field that kvd can't do as it says is refused: `Content-Range`, `If-Unmodified-Since`, an unknown
      `If-…`, `Kvd-TTL` and `X-HTTP-Method-Override` with 400, `Content-Encoding` with 415.
    - Every error has a body of type `application/problem+json` (RFC 9457) whose `detail` says what to do.
    - A node with tokens (`--token-file`) answers 401 to requests without one, and 403 to those that the token doesn't
      permit; only `/`, `/livez`, `/readyz` and `/health` are open. A write by a page of another origin gets 403, too, unless
      `--allow-origin` names it. These two aren't listed below.
    - A request that breaks HTTP/1.1 or a limit before it reaches a resource is answered 400, 408, 413, 414, 417, 431,
      501, 503 or 505, and the connection is closed. These are listed below only where a well-formed request can meet them.
tags:
  - name: keys
    description: One key at a time.
  - name: maps
    description: All keys of a map, and the map's settings.
  - name: logs
    description: Ordered logs.
  - name: node
    description: The node itself.
paths:
  /{key}:
    summary: A key of the map `default`.
    parameters:
      - $ref: '#/components/parameters/key'
    get: &get
      tags: [keys]
      summary: The value, or with `at` what a JSON Pointer names inside it
      parameters:
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/timeout'
        - name: wait
          in: query
          description: |
            How long to wait for a change if the key has the revision in If-None-Match, or doesn't exist and there is no such
            field; at most an hour, also in `s`, `m` and `h`.
          schema:
            type: string
            pattern: '^[0-9]{1,3}ms$'
        - $ref: '#/components/parameters/redirect'
        - $ref: '#/components/parameters/touch'
      responses: &getResponses
        '200':
          description: |
            The bytes that were put; with `at` the JSON value as it is written in them, as `application/json`.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            Kvd-TTL:
              $ref: '#/components/headers/Kvd-TTL'
            Kvd-Stale:
              $ref: '#/components/headers/Kvd-Stale'
          content:
            '*/*': {}
        '304':
          description: If-None-Match names the current revision.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
        '307':
          description: With `redirect=true`, where the key's owner answers HTTP; this node has no copy.
          headers:
            Location:
              required: true
              schema:
                type: string
        '400':
          $ref: '#/components/responses/BadRequest'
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
      tags: [keys]
      summary: As GET, without the body
      parameters:
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/timeout'
      responses: *getResponses
    put: &put
      tags: [keys]
      summary: Store the value, or set a part of a JSON value
      description: |
        Without `at` the body replaces the value. With `at` it is a JSON text that replaces, or is added as, what the pointer
        names; missing containers on the way are created, and the Content-Type and the time to live of a value that is there
        stay.
      parameters:
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/ttl'
        - $ref: '#/components/parameters/renew'
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/prefer'
        - $ref: '#/components/parameters/idempotencyKey'
      requestBody: &value
        description: The value, of any type; its Content-Type is stored (at most 255 bytes).
        content:
          application/octet-stream: {}
          text/plain; charset=utf-8:
            schema:
              type: string
          application/json:
            schema: {}
      responses: &written
        '200':
          $ref: '#/components/responses/Replaced'
        '201':
          $ref: '#/components/responses/Created'
        '400':
          $ref: '#/components/responses/BadRequest'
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
    post: &post
      tags: [keys]
      summary: Count, append, or have a worker serve the request; without `op` and `send` as PUT
      description: |
        `op=incr` adds `by` to a decimal 64-bit integer (a missing key is 0) and answers the sum; `op=append` puts the body
        behind the value (a missing key is empty). Both keep the Content-Type and the time to live of a value that is there.
        `op=touch` gives the value the time to live of `ttl`, and keeps everything else, the ETag too.
        `send` gives the body to a worker, as a request of that type, and answers with the worker's reply: 200, 201, 202 or
        204, or an error. It goes with `answer`, `w` and `timeout`.
        Send an Idempotency-Key with what may be sent again. (PUT takes `op`, too, but clients and proxies may repeat a PUT
        by themselves, and then it counts twice.)
      parameters:
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/op'
        - name: send
          in: query
          description: The type of the request, for workers that handle it. Without any it is 503.
          schema:
            $ref: '#/components/schemas/JobType'
        - name: answer
          in: query
          description: |
            With `send`: wait for the worker's reply, until the key's owner has the request in its memory, or for nothing.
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
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/idempotencyKey'
      requestBody: *value
      responses:
        '200':
          $ref: '#/components/responses/Replaced'
        '201':
          $ref: '#/components/responses/Created'
        '202':
          description: The request is on its way to a worker, as `answer` says.
        '400':
          $ref: '#/components/responses/BadRequest'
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
    delete: &delete
      tags: [keys]
      summary: Remove the key, or with `at` what a JSON Pointer names inside its value
      parameters:
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/prefer'
        - $ref: '#/components/parameters/idempotencyKey'
      responses:
        '200':
          description: |
            With `at`; the rest of the value has this revision. Or the old value, if `Prefer` asks for it.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
          content:
            '*/*': {}
        '204':
          description: The key is gone; ETag is the revision of its removal.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
        '400':
          $ref: '#/components/responses/BadRequest'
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
    patch: &patch
      tags: [keys]
      summary: Edit the JSON value with a JSON Merge Patch or a JSON Patch
      description: |
        An edit is atomic and leaves every byte that it doesn't name as it was. A merge patch of a missing key makes one; a
        JSON Patch of a missing key is 404. An operation that doesn't fit the document is 409, a malformed patch 400.
      parameters:
        - $ref: '#/components/parameters/ttl'
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/minRevision'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
        - $ref: '#/components/parameters/idempotencyKey'
      requestBody:
        required: true
        content:
          application/merge-patch+json:
            schema: {}
          application/json-patch+json:
            schema:
              type: array
              items:
                $ref: '#/components/schemas/PatchOperation'
      responses:
        '200':
          $ref: '#/components/responses/Replaced'
        '201':
          $ref: '#/components/responses/Created'
        '400':
          $ref: '#/components/responses/BadRequest'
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
    options: &options
      tags: [keys]
      summary: The methods and the patch formats
      responses:
        '204':
          $ref: '#/components/responses/Methods'
  /v1/maps/{map}/{key}:
    summary: A key of any map. `default` is the map of `/{key}`.
    parameters:
      - $ref: '#/components/parameters/map'
      - $ref: '#/components/parameters/key'
    get: *get
    put: *put
    post: *post
    delete: *delete
    patch: *patch
    options: *options
  /v1/maps:
    get:
      tags: [maps]
      summary: The cluster's maps, sorted by name, with their sizes and settings
      description: |
        Lists `default` and every map that has keys or settings, as far as the token covers them. If a node is down,
        other replicas are counted. If a partition has no reachable replica, it is left out and `warnings` says so.
        The status is 503 until all nodes run version 0.3.0 or later.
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
                    description: Why the page may be incomplete, in sentences; empty if it is complete.
                    type: array
                    items:
                      type: string
        '400':
          $ref: '#/components/responses/BadRequest'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/maps/{map}:
    parameters:
      - $ref: '#/components/parameters/map'
    get:
      tags: [maps]
      summary: One page of the map's keys, and the map's settings
      description: |
        Keys come in the order of their hashes, unless `order` says otherwise, or all are in one partition: then they are
        sorted. A key that exists throughout a listing comes exactly once. The work for a
        page is bounded, so a page may be short or empty and still have a `next`; the listing ends with `next: null`.
      parameters:
        - name: prefix
          in: query
          description: Only keys that begin with these bytes, fewer than `limits.key`.
          schema:
            type: string
        - name: after
          in: query
          description: |
            The `next` of the page before. With `order` `key` or `-key` also any other text: the page begins behind it.
          schema:
            type: string
        - name: values
          in: query
          description: Whether each key comes with its value and ETag. By default only with `order` `value` and `-value`.
          schema:
            type: string
            enum: ['true', 'false']
        - name: order
          in: query
          description: |
            Sorted by key, or by value from the smallest or largest number on. Values that aren't numbers are left out of
            the latter. `hash` doesn't sort, and works for maps of any size; it is the default except for atomic maps.
          schema:
            type: string
            enum: [key, '-key', value, '-value', hash]
        - name: limit
          in: query
          description: Keys of the page at most, up to `limits.listingKeys`.
          schema:
            type: integer
            minimum: 1
            maximum: 10000
            default: 1000
        - name: handle
          in: query
          description: |
            Instead of a page, wait for a request of this type, as a worker does. It goes with `wait` alone.
          schema:
            $ref: '#/components/schemas/JobType'
        - name: wait
          in: query
          description: How long to wait for a request, at most an hour; also in `s`, `m` and `h`.
          schema:
            type: string
            pattern: '^[0-9]{1,3}ms$'
      responses:
        '204':
          description: With `handle`, there is no request.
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
                                description: The value isn't UTF-8, and shown in base64.
                                const: true
                              etag:
                                type: string
                    next:
                      type: [string, 'null']
                    settings:
                      $ref: '#/components/schemas/MapSettingsShown'
        '400':
          $ref: '#/components/responses/BadRequest'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '503':
          $ref: '#/components/responses/Unavailable'
    post:
      tags: [maps]
      summary: Finish a request, as the worker that has it
      description: |
        The sender gets the reply, and the key the value, if the key is still as the worker saw it. 409 if the request isn't
        the worker's any more, or is given out again because the key was changed.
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
          description: As many nodes hold the change as the sender asked for.
        '400':
          $ref: '#/components/responses/BadRequest'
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
    put:
      tags: [maps]
      summary: Replace the map's settings
      description: |
        What the body doesn't name gets its default. A map needs no settings to exist. All nodes have the same settings, and
        the answer comes when this one has them. `ttl` is the time to live of all values made without one. `replicas`, at most the
        cluster's own, is how many nodes the write concerns `majority` and `all` count. With `mode` `cache` a value is at its
        owner alone, and for a while at nodes that read it. With `atomic` all keys are in one partition, so that batches can
        be atomic. What a map has in these modes is apart from what it has in others. With `checked`, a worker has to agree to
        each write. The map `default` is always replicated. `history` says how many bytes of changes are kept for watchers that are slow or come back.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/MapSettings'
      responses:
        '200':
          description: The settings from now on.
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
      tags: [keys]
      summary: Many operations in one request
      description: |
        Each operation is answered as if it had come alone, in order, unless the batch is atomic. A batch that is malformed
        anywhere does nothing. A value with which the answer would be beyond `limits.batchAnswer` (16 MiB) is left out: the
        result of that `get` is 413. Read the key by itself.

        An atomic batch is done as a whole or not at all. Its operations are on one map whose `mode` is `atomic`; else it is
        409. If one fails, the answer has its status and names its place. It may write 32 KiB; its results may have 1 MiB, and
        4 KiB with an Idempotency-Key.

        What the request says is said for each of its operations: `w` and `read`, where an operation has none of its own,
        `timeout`, and the Idempotency-Key. A batch that is sent again with it changes nothing again, also where only a part
        of it had been done. It may have `limits.idempotencyKeys` writes for one partition then.
      parameters:
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/idempotencyKey'
        - name: atomic
          in: query
          description: The same as the member `atomic` of the body, for a body that is an array.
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
                      default: false
                    operations:
                      $ref: '#/components/schemas/BatchOperations'
      responses:
        '200':
          description: One result for each operation, in their order.
          content:
            application/json:
              schema:
                type: array
                items:
                  $ref: '#/components/schemas/BatchResult'
        '400':
          $ref: '#/components/responses/BadRequest'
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
      tags: [logs]
      summary: The cluster's logs, sorted by name, with their sizes and retention limits
      description: |
        Lists every log that has had a message or has retention limits, as far as the token covers them. Unreachable
        nodes and older versions are handled as for `/v1/maps`.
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
                    description: Why the page may be incomplete, in sentences; empty if it is complete.
                    type: array
                    items:
                      type: string
        '400':
          $ref: '#/components/responses/BadRequest'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/logs/{log}:
    parameters:
      - $ref: '#/components/parameters/log'
    get:
      tags: [logs]
      summary: Read, wait for, or follow messages
      description: |
        Only messages that a majority holds are shown, in the order of their positions. With `Accept: text/event-stream` the
        response doesn't end: each message is an event whose id is its position, and `Last-Event-ID` continues behind it. The
        events `mark`, `reset` and `gap` say where to continue, that the log has started again, and that it has dropped messages.
      parameters:
        - name: from
          in: query
          description: The first position, the `cursor` of the last page, or `now` for messages that are yet to come.
          schema:
            type: string
            pattern: '^([0-9]{1,18}(-[0-9]{1,9}-[0-9]{1,18})?|now)$'
        - name: ids
          in: query
          description: With `cursor`, a page has a `cursor`, and the messages of a stream have cursors as their ids.
          schema:
            enum: [position, cursor]
        - name: read
          in: query
          description: |
            `local` reads this node's copy, and `committed` only the owner's. By default the owner is asked, and the copy is read
            if there is no majority.
          schema:
            enum: [local, committed]
        - name: limit
          in: query
          description: Messages at most; beyond 10000 it is 10000.
          schema:
            type: integer
            format: int64
            minimum: 1
            maximum: 9223372036854775807
            default: 100
        - name: wait
          in: query
          description: How long to wait for a message if there is none yet, at most an hour; also in `s`, `m` and `h`.
          schema:
            type: string
            pattern: '^[0-9]{1,3}ms$'
      responses:
        '200':
          description: Messages, and what the log has.
          content:
            application/json:
              schema:
                type: object
                required: [first, last, next, messages]
                properties:
                  first: &position
                    type: integer
                    minimum: 0
                  last: *position
                  next: *position
                  cursor:
                    description: Where to continue. Unlike `next`, it shows when the log has started again.
                    type: string
                  reset:
                    description: The log has started again since the cursor, and the page begins with its oldest message.
                    const: true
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
                          const: true
            text/event-stream:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/BadRequest'
        '503':
          $ref: '#/components/responses/Unavailable'
    post:
      tags: [logs]
      summary: Append a message, or each line of the body
      parameters:
        - name: split
          in: query
          schema:
            enum: [lines]
        - $ref: '#/components/parameters/w'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/idempotencyKey'
      requestBody:
        content:
          '*/*':
            schema: {}
      responses:
        '201': &appended
          description: The position, or those of the first and the last line.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            Location:
              description: The message, or the first one.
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
    put:
      tags: [logs]
      summary: Say what the log keeps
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
      responses:
        '200':
          description: The limits in force.
          content:
            application/json:
              schema:
                type: object
                required: [log, keep]
        '400':
          $ref: '#/components/responses/BadRequest'
        '503':
          $ref: '#/components/responses/Unavailable'
        '504':
          $ref: '#/components/responses/Unknown'
        '507':
          $ref: '#/components/responses/Full'
    delete:
      tags: [logs]
      summary: Remove the log
      responses:
        '204':
          description: It is gone; the next message has position 1.
        '400':
          $ref: '#/components/responses/BadRequest'
        '404':
          $ref: '#/components/responses/NotFound'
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
      tags: [logs]
      summary: One message as it was sent
      responses:
        '200':
          description: The message, with its Content-Type.
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
          content:
            '*/*':
              schema: {}
        '400':
          $ref: '#/components/responses/BadRequest'
        '404':
          $ref: '#/components/responses/NotFound'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/snapshot:
    get:
      tags: [node]
      summary: All data of the cluster
      description: |
        One file with the keys of all maps, their settings, and ordered logs. It is made while clients write: a key that
        nobody changes meanwhile is there exactly once, and maps in mode `atomic` are as they were at one moment. A response
        that breaks off isn't a whole snapshot.
      parameters:
        - name: partial
          in: query
          description: Whether partitions without a majority are taken from this node's copies, or left out.
          schema:
            type: boolean
            default: false
      responses:
        '200':
          description: The snapshot, at most `limits.catchUpRate` bytes a second.
          content:
            application/octet-stream:
              schema:
                type: string
                format: binary
        '400':
          $ref: '#/components/responses/BadRequest'
        '503':
          $ref: '#/components/responses/Unavailable'
    post:
      tags: [node]
      summary: Write a snapshot back
      description: |
        The whole snapshot is checked first; one that is damaged writes nothing. Keys, logs and settings that exist stay as
        they are. After an error, a part may be written: send it again. It may have 1 MiB and what `limits.editedValue`
        permits, and `limits.batchOperations` keys and messages; `kvd restore` takes longer ones.
      parameters:
        - name: epoch
          in: query
          description: Makes new revisions higher than those of this epoch. The response is 503 until they are.
          schema:
            type: integer
            minimum: 0
            maximum: 3221225472
        - name: replace
          in: query
          description: Whether keys, logs and settings that exist are replaced.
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
          description: How many keys and messages were written, were left as they are, and have expired.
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
                  expired:
                    type: integer
                    minimum: 0
        '400':
          $ref: '#/components/responses/BadRequest'
        '413':
          $ref: '#/components/responses/ContentTooLarge'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/watch:
    get:
      tags: [maps]
      summary: Watch a map
      description: |
        Sends the keys of a map, an event `mark`, and then every change. The response doesn't end. `Last-Event-ID`, or `from`,
        continues behind a mark.
      parameters:
        - name: map
          in: query
          description: The map's name, or `default`.
          schema:
            type: string
        - name: prefix
          in: query
          description: Only keys that begin with this.
          schema:
            type: string
        - name: from
          in: query
          description: The id of a mark, or `now` for changes alone.
          schema:
            type: string
        - name: values
          in: query
          description: Whether events have the values.
          schema:
            type: boolean
            default: true
      responses:
        '200':
          description: Events, as they happen.
          content:
            text/event-stream:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/BadRequest'
        '503':
          $ref: '#/components/responses/Unavailable'
  /messages:
    get:
      tags: [logs]
      summary: All messages of the log `messages`
      description: At most 10000 from the first one on; `from`, `limit` and `wait` work as for `/v1/logs/{log}`.
      responses:
        '200':
          description: The data of each message, in their order.
          content:
            application/json:
              schema:
                type: object
                required: [data]
                properties:
                  data:
                    type: array
        '400':
          $ref: '#/components/responses/BadRequest'
        '503':
          $ref: '#/components/responses/Unavailable'
    post:
      tags: [logs]
      summary: Append to the log `messages`
      parameters:
        - $ref: '#/components/parameters/w'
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
                      maximum: 1
      responses:
        '201': *appended
        '400':
          $ref: '#/components/responses/BadRequest'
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
      tags: [node]
      summary: Who this node is
      description: |
        Browsers, whose Accept names `application/xhtml+xml`, get the dashboard instead, with an ETag.
      responses:
        '200':
          description: The node's status; `goose` is the leader of the cluster, of which there is at most one.
          content:
            application/json:
              schema:
                type: object
                required: [status, node, leader, cluster, epoch, quorum, version, cores, uptime_seconds]
                properties:
                  status:
                    enum: [goose, duck]
                  node: &node
                    allOf:
                      - $ref: '#/components/schemas/Named'
                    required: [state]
                    properties:
                      state:
                        enum: [seeking, joining, active, down, leaving]
                      waiting:
                        type: string
                        description: What a node waits for that seeks its cluster, and what helps. Only there if it waits.
                  leader: &leader
                    type: [string, 'null']
                    description: The leader's name; null while this node knows none.
                  cluster: &cluster
                    type: object
                    required: [name, id]
                    properties:
                      name:
                        type: string
                      id:
                        type: [string, 'null']
                        description: 32 hexadecimal digits; null while the node seeks its cluster.
                  epoch: &epoch
                    type: integer
                    minimum: 0
                    description: Counts the changes of the topology, as far as this node has heard of them.
                  quorum: &quorum
                    type: boolean
                    description: Whether the node reaches a majority; without, it is read-only.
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
      tags: [node]
      summary: The health of the cluster as this node sees it
      responses:
        '200':
          description: The node takes writes; `degraded` where another member isn't well, a partition is stalled or a rival cluster is there.
          content: &health
            application/json:
              schema:
                type: object
                required: [status, role, quorum, state, stalled, warnings, nodes]
                properties:
                  status:
                    enum: [healthy, degraded, read-only]
                  role:
                    enum: [goose, duck]
                  quorum: *quorum
                  state:
                    type: string
                  stalled:
                    type: integer
                    description: Partitions that take no writes, since too few of the nodes that hold them are up.
                  warnings:
                    type: array
                    description: What the operator should know, and what helps.
                    items:
                      type: string
                  nodes:
                    type: object
                    description: The other members by name, and dead ones that were removed in the last 10 minutes.
                    additionalProperties:
                      type: object
                      required: [status, failed_attempts, state, id]
                      properties:
                        status: &healthStatus
                          enum: [Healthy, Suspected, Unhealthy]
                        failed_attempts:
                          type: integer
                          description: Pings in a row without an answer.
                        state:
                          enum: [joining, active, down, leaving, removed]
                        id:
                          type: string
                        removed_seconds_ago:
                          type: integer
        '503':
          description: The node is read-only; the same document.
          content: *health
  /livez:
    get:
      tags: [node]
      summary: Whether the process answers
      responses:
        '200': &ok
          description: It does.
          content:
            text/plain; charset=utf-8:
              schema:
                type: string
  /readyz:
    get:
      tags: [node]
      summary: Whether the node takes requests
      parameters:
        - name: verbose
          in: query
          description: Names each part that was looked at; takes no value.
          allowEmptyValue: true
          schema:
            type: string
      responses:
        '200': *ok
        '400':
          $ref: '#/components/responses/BadRequest'
        '503':
          description: |
            It seeks or joins its cluster, still receives its copies or can't reach all owners yet, reaches no majority, or is on
            its way out; or another cluster of its name has more members. A node that has joined also stays unready until the next
            node can stop safely: not while it has too little memory for its copies, or other nodes lack theirs. With `verbose` as text.
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/Problem'
            text/plain; charset=utf-8:
              schema:
                type: string
  /v1/cluster:
    get:
      tags: [node]
      summary: The cluster as this node knows it, and the node's own numbers
      parameters:
        - name: data
          in: query
          description: Shows a number of each partition's data, too; takes no value.
          allowEmptyValue: true
          schema:
            type: string
      responses:
        '400':
          $ref: '#/components/responses/BadRequest'
        '200':
          description: On a node that is cut off, what it knew last; `quorum` says so.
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
                    description: The node's version of kvd.
                  level:
                    type: integer
                    description: |
                      The feature level that all members understand. 0 while one of them runs 0.1.0, from 1 on with 0.2.0 or later; it
                      never decreases.
                  term:
                    type: integer
                    description: The term of the election that made the leader.
                  written:
                    type: boolean
                    description: Whether the cluster ever took a write; one that never did dissolves into a rival.
                  awaited_data:
                    type: [string, 'null']
                    description: The snapshot that the node waits for, and that `kvd recover` can go on without.
                  commits:
                    type: integer
                    description: Writes in this node's logs.
                  keys:
                    type: integer
                    description: Keys that this node holds.
                  topology:
                    type: [string, 'null']
                    description: A number of what is said here of members and partitions; equal on nodes that have heard of the same changes.
                  checksum:
                    type: [string, 'null']
                    description: |
                      A number of the data that this node holds; null until it has looked at it, which it does when it is asked, and
                      while it changes.
                  data:
                    type: object
                    description: |
                      With `data`: of each partition that this node holds and has looked at, by the revision of its last record, a
                      number of its keys and values. Nodes that name the same revision should have the same number.
                    additionalProperties:
                      type: string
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
                        peer:
                          type: [string, 'null']
                        state:
                          enum: [joining, active, down, leaving]
                        status: *healthStatus
                        failed_attempts:
                          type: integer
                        role:
                          enum: [goose, duck]
                        voter:
                          type: boolean
                        version:
                          type: [string, 'null']
                          description: Its version of kvd; null of other nodes at level 0, and until it has told.
                        zone:
                          type: string
                          description: Its zone. Omitted if it has none, and for other nodes below feature level 2.
                        partitions:
                          type: integer
                          description: Partitions that it owns.
                        replicas:
                          type: integer
                          description: Partitions in whose synced set it is.
                        memory:
                          type: integer
                          description: Bytes that it may use; 0 until it has told.
                  partitions:
                    type: object
                    required: [total, active, fenced, stalled, lost, copies]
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
                          description: How many nodes it has; 0 if that isn't known.
                  warnings:
                    type: array
                    items:
                      type: string
                  node_warnings:
                    type: array
                    description: Those of `warnings` that only this node can detect, such as its stalled copies.
                    items:
                      type: string
                  stalled_copies:
                    type: integer
                    description: Copies on this node that have made no progress for 10 s.
  /v1/usage:
    get:
      tags: [node]
      summary: The memory use and request counters of every member
      responses:
        '200':
          description: The figures of the members that replied.
          content:
            application/json:
              schema:
                type: object
                required: [nodes, missing]
                properties:
                  nodes:
                    type: array
                    description: |
                      The counters start with the node. A forwarded request counts at both nodes that handle it.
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
                          description: Bytes in use, without those that compaction can reclaim.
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
  /v1/ring:
    get:
      tags: [node]
      summary: Who owns a key's partition and who holds it; without a key, of all partitions
      parameters:
        - name: key
          in: query
          schema:
            type: string
            minLength: 1
            maxLength: 16384
        - name: map
          in: query
          description: The map of the key, `default` if left out; goes with `key`.
          schema:
            type: string
            pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,199}$'
      responses:
        '200':
          description: The partition of the key; or all partitions in their order, with the nodes.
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
                      partitions:
                        type: array
                        minItems: 1024
                        maxItems: 1024
                        items:
                          type: object
                          required: [owner, replicas, synced, epoch, state]
        '400':
          $ref: '#/components/responses/BadRequest'
        '414':
          $ref: '#/components/responses/KeyTooLong'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/lost:
    get:
      tags: [node]
      summary: Acknowledged writes that failovers dropped, of all nodes, the newest first
      description: |
        Only writes that were answered before a majority had them can be lost in a failover: those at `w=1`, at a number
        below a majority, and of maps with few `replicas`. Each node keeps the last 4096 that it dropped, per core, while it
        lives. Where all copies of a partition are gone, `partitions` says so.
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
          description: The `next` of the page before.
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
                          description: At most its first 512 bytes.
                        operation:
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
                          description: The epoch that doesn't have it, and who owned the partition in that.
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
                    description: All that the nodes that answered have dropped since they started.
                  nodes:
                    type: array
                    description: The nodes whose ledgers are shown.
                    items:
                      type: string
                  missing:
                    type: array
                    description: Members that couldn't be asked.
                    items:
                      type: string
                  partitions:
                    type: array
                    description: |
                      Partitions that began anew, empty, since all nodes that held them were dead or away for longer than
                      `abandonAfter`: whatever was written in an epoch before `before` is gone.
                    items:
                      type: object
                      required: [partition, before, times]
                      properties:
                        partition:
                          type: integer
                        before:
                          type: integer
                          description: The epoch in which it began anew last.
                        times:
                          type: integer
                  restored:
                    type: object
                    description: The snapshot with which the cluster was founded, if it was.
                    required: [time, final, complete]
                    properties:
                      time:
                        type: integer
                        description: When it began, in milliseconds since 1970.
                      final:
                        type: boolean
                        description: Whether it has every write of the previous cluster.
                      complete:
                        type: boolean
                        description: Whether all of it was restored.
                  incomplete:
                    type: array
                    description: |
                      Partitions that went on with less than a majority of their copies, since all other nodes that held them
                      are gone for good: writes of an epoch before `before` that only those had are missing. Known as long as a
                      node lives that was there.
                    items:
                      type: object
                      required: [partition, before]
                      properties:
                        partition:
                          type: integer
                        before:
                          type: integer
                          description: The epoch in which it went on.
        '400':
          $ref: '#/components/responses/BadRequest'
  /v1/recover:
    post:
      tags: [node]
      summary: Go on without members that are gone for good
      description: |
        A cluster waits for members that hold data and may come back, unless other nodes run at their addresses. This tells it
        to wait no longer: partitions go on with the copies that are left, and writes that only the lost members had are missing
        (`incomplete` in `/v1/lost`). The lost members must not run any more. Where no leader is, every node that is left has to
        be told, as `kvd recover` does. It may be said again.
      parameters:
        - name: lost
          in: query
          description: The lost members, by name or id, with commas between them. Either this or `data` is required.
          schema:
            type: string
            minLength: 1
        - name: data
          in: query
          description: Go on without the snapshot that the node waits for (`awaited_data` in `/v1/cluster`).
          schema:
            type: string
            enum: ['true']
      responses:
        '204':
          description: The node no longer waits for the snapshot.
        '200':
          description: The node counts them as lost until it hears one of them.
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
                    description: Partitions that take no writes yet.
                  quorum: *quorum
        '400':
          $ref: '#/components/responses/BadRequest'
        '409':
          description: Nothing waits for lost members, or one that was named answers or is no member. Nothing was changed.
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/Problem'
        '503':
          $ref: '#/components/responses/Unavailable'
  /v1/session:
    post:
      tags: [node]
      summary: Start a session with the token of this request
      description: |
        For pages in browsers, whose `EventSource` can't send `Authorization`. For 12 hours the cookie is as good as that field.
      responses:
        '204':
          description: The cookie is set; it is out of reach for scripts and for pages of other sites.
    delete:
      tags: [node]
      summary: Remove the cookie
      responses:
        '204':
          description: The cookie is gone.
  /metrics:
    get:
      tags: [node]
      summary: Counters and latency histograms, in Prometheus' text format 0.0.4
      responses:
        '200':
          description: The sums over the cores.
          content:
            text/plain; version=0.0.4; charset=utf-8:
              schema:
                type: string
components:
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
    at:
      name: at
      in: query
      description: |
        A JSON Pointer (RFC 6901). In PUT `-` names the element past an array's end. With `op=incr` the
        number there is counted; `op=append` excludes it.
      schema:
        type: string
        pattern: '^(/([^~/]|~[01])*)*$'
    op:
      name: op
      in: query
      schema:
        enum: [incr, append, touch]
    touch:
      name: touch
      in: query
      description: The value's time to live from now on, as `ttl`. The ETag stays. It takes the right to write.
      schema:
        type: string
        pattern: '^0*[1-9][0-9]*([mM][sS]|[smhdSMHD])?$'
    by:
      name: by
      in: query
      description: What `op=incr` adds; goes with it only.
      schema:
        type: integer
        format: int64
        minimum: -9223372036854775808
        maximum: 9223372036854775807
        default: 1
    min:
      name: min
      in: query
      description: The least sum of `op=incr` with a negative `by`; below it the status is 409. At most `max`.
      schema: &bound
        type: integer
        format: int64
        minimum: -9223372036854775808
        maximum: 9223372036854775807
    max:
      name: max
      in: query
      description: The greatest sum of `op=incr`; above it the status is 409.
      schema: *bound
    renew:
      name: renew
      in: query
      description: With `false` a key that has a value keeps its time to live, and `ttl` is for a new one only.
      schema:
        enum: ['true', 'false']
    ttl:
      name: ttl
      in: query
      description: |
        Time to live: a whole number above zero with the unit ms, s, m, h or d; without one it is seconds. At most 10^15 ms.
      schema:
        type: string
        pattern: '^0*[1-9][0-9]*([mM][sS]|[smhdSMHD])?$'
    w:
      name: w
      in: query
      description: |
        Write concern: the nodes that must hold the write before it is answered; a majority of its copies if left out, and
        at most 1024. One that can't be reached now is 503, and nothing was applied; one that isn't reached in time is
        504. A single node satisfies 1, majority and all.
      schema:
        type: string
        pattern: '^(0*([1-9][0-9]{0,2}|10[01][0-9]|102[0-4])|majority|all)$'
    timeout:
      name: timeout
      in: query
      description: |
        How long the answer may take, above zero and at most a day; 5 s if left out (limits.writeTimeout). A write that too
        few nodes hold by then, or whose owner did not answer, is 504. On a single node it has no effect.
      schema:
        type: string
        pattern: '^[0-9]+([mM][sS]|[smhdSMHD])?$'
    read:
      name: read
      in: query
      description: |
        Read level. `local`: what the copy at hand has, with `Kvd-Stale` where that may be old. `committed`: from the owner,
        and nothing that a failover could take back; a newer value is waited for. `linearizable`: the same, and no other node
        has acknowledged anything newer, as a majority confirms. What can't be had is 503, what isn't in time 504. On a
        single node all three are the same.
      schema:
        enum: [local, committed, linearizable]
    redirect:
      name: redirect
      in: query
      description: |
        Whether to be sent to the key's owner (307) rather than have this node fetch the value, if it has no copy.
      schema:
        enum: ['true', 'false']
    minRevision:
      name: min-revision
      in: query
      description: |
        A revision of this key's partition, as in ETag unquoted: a read waits until the node that answers has it, for
        `timeout` at most (503 then); a single node doesn't wait.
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
      description: |
        With `return=representation` the response is the value that the key had before, with its Content-Type.
      schema:
        enum: [return=representation, return=minimal]
    idempotencyKey:
      name: Idempotency-Key
      in: header
      description: |
        A write with the key of an earlier one to the same partition is answered with the first result and changes nothing;
        if it is another write, with 422; `w`, `timeout`, `read` and `min-revision` may differ. Results are kept for `limits.idempotencyWindow` (10 minutes), at least
        `limits.idempotencyKeys` (256) per partition. Errors of the server (5xx) aren't kept.
      schema:
        type: string
        pattern: '^[!-~]{1,255}$'
    namePrefix:
      name: prefix
      in: query
      description: Only names that start with this.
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
        The answer may be older than what was acknowledged. `replica`: another node owns the key, and what is on its way here
        is missing. `cut-off`: this node can't reach a majority, and the others may have gone on without it.
      schema:
        enum: [replica, cut-off]
    ETag:
      description: The revision as a strong entity tag.
      required: true
      schema:
        type: string
        pattern: '^"[0-9]{1,4}-[0-9]+-[0-9]+"$'
    Idempotency-Replayed:
      description: An earlier attempt with this Idempotency-Key had this result.
      schema:
        const: 'true'
    Kvd-TTL:
      description: What is left of the value's time to live, if it has one.
      schema:
        type: string
        pattern: '^[0-9]+ms$'
  schemas:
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
          description: What was sent; JSON if its Content-Type says so, else a string.
        value:
          description: The key's value, in the same form; null if it has none.
        base64:
          description: Body and value are in base64, since one of them isn't text.
          const: true
    JobAnswer:
      description: What a worker makes of a request.
      type: object
      additionalProperties: false
      properties:
        value:
          description: The key's new value, a string as text, anything else as JSON; null removes the key.
        reply:
          description: For the sender, in the same form.
        status:
          description: For the sender. An error changes nothing.
          enum: [200, 201, 202, 204, 400, 401, 403, 404, 406, 409, 410, 412, 413, 415, 422, 428, 500, 501, 502]
          default: 200
        ttl:
          description: How long the new value lives.
          type: string
          pattern: '^[1-9][0-9]{0,5}(ms|[smhd])?$'
        base64:
          description: Value and reply are strings of base64 (RFC 4648).
          type: boolean
    Revision:
      type: string
      pattern: '^(0|[1-9][0-9]{0,2}|10[01][0-9]|102[0-3])-(0|[1-9][0-9]{0,8})-(0|[1-9][0-9]{0,17})$'
    EntityTags:
      description: '`*`, or quoted entity tags with commas between them (RFC 9110, section 13.1).'
      type: string
      anyOf:
        - const: '*'
        - pattern: '^(W/)?"[!#-~]*"(, ?(W/)?"[!#-~]*")*$'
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
      description: A text as in the query word `ttl`, where 0 means none, or a number of seconds.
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
          enum: [replicated, cache, atomic, checked]
        ttl:
          $ref: '#/components/schemas/Duration'
        history:
          description: Bytes, or a text such as 64MiB; units are powers of 1024.
          type: [string, integer]
          pattern: '^[0-9]+([kKmMgGtT]([iI]?[bB]|[iI])?|[bB])?$'
          minimum: 0
          maximum: 4611686018427387904
    MapSettingsShown:
      type: object
      required: [replicas, mode, ttl, history]
      properties:
        replicas:
          type: [integer, 'null']
        mode:
          enum: [replicated, cache, atomic, checked]
        ttl:
          type: string
          pattern: '^[0-9]+(ms|s|m|h)$'
        history:
          type: integer
          minimum: 0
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
    PatchOperation:
      type: object
      required: [op, path]
      properties:
        op:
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
          description: Only for `put`, which needs it; a string is stored as its text, any other value as its JSON.
        base64:
          description: The value is a string of base64 (RFC 4648), and its bytes are stored.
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
          description: For `put` and `incr`; another operation with one is 400.
        renew:
          type: boolean
          default: true
        w:
          type: [string, integer]
          pattern: '^(0*([1-9][0-9]{0,2}|10[01][0-9]|102[0-4])|majority|all)$'
          minimum: 1
          maximum: 1024
        read:
          enum: [local, committed, linearizable]
        if-match: &tags
          description: As the header; one ETag may be without quotes.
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
          description: As the header `Kvd-Stale`.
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
          description: The value isn't UTF-8 and is given in base64.
          const: true
        detail:
          type: string
      additionalProperties: false
  responses:
    Created:
      description: There was no value; now there is. `op=incr` answers the sum.
      headers:
        ETag:
          $ref: '#/components/headers/ETag'
        Idempotency-Replayed:
          $ref: '#/components/headers/Idempotency-Replayed'
      content:
        text/plain; charset=utf-8:
          schema:
            type: string
    Replaced:
      description: |
        The value was replaced or edited. `op=incr` answers the sum; with `Prefer` the response is the old value.
      headers:
        ETag:
          $ref: '#/components/headers/ETag'
        Idempotency-Replayed:
          $ref: '#/components/headers/Idempotency-Replayed'
      content:
        '*/*': {}
    Methods:
      description: The methods of the resource.
      headers:
        Allow:
          required: true
          schema:
            type: string
        Accept-Patch:
          schema:
            type: string
    BadRequest:
      description: The request is malformed; it changed nothing.
      content: &problem
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
    NotFound:
      description: There is no such key, or nothing at the pointer.
      content: *problem
    Conflict:
      description: |
        What is stored doesn't fit: it isn't JSON or not of the shape that the pointer or patch needs, a `test` failed, it
        is no integer, or the sum would overflow or pass `min` or `max`. Nothing changed.
      content: *problem
    PreconditionFailed:
      description: If-Match or If-None-Match is not met. Nothing changed.
      content: *problem
    ContentTooLarge:
      description: |
        The body, or the value before or after an edit, is beyond `limits.value`, `limits.editedValue` or `limits.batchBody`.
      content: *problem
    KeyTooLong:
      description: The key is beyond `limits.key`, or the request line beyond `limits.head`.
      content: *problem
    UnsupportedPatch:
      description: The Content-Type is no patch format.
      headers:
        Accept-Patch:
          required: true
          schema:
            type: string
      content: *problem
    KeyReused:
      description: The Idempotency-Key was used with another write.
      content: *problem
    HeadTooLarge:
      description: The header fields are beyond `limits.head`.
      content: *problem
    Unknown:
      description: |
        It is not known whether the write was applied, or will be: its owner, or enough of its copies, did not answer in
        time. Read the key, or retry with the same Idempotency-Key.
      content: *problem
    TooManyWaiting:
      description: |
        Not applied: of the requests that wait for other nodes, more are this connection's than there is room left for all
        (limits.waitingAnswers). Take their answers first. In a batch this is the status of single operations.
      headers:
        Retry-After:
          required: true
          schema:
            type: integer
            minimum: 1
      content: *problem
    Unavailable:
      description: |
        Not applied: the node owns no such partition, is read-only or still seeks its cluster; or the write concern can't be
        met, the node has too much waiting, or the map's mode was changed while the value came. Try again.
      headers:
        Retry-After:
          required: true
          schema:
            type: integer
            minimum: 1
      content: *problem
    Full:
      description: |
        Not applied: the node's memory is full, or that of another one that holds a copy of the key. Reads go on, and keys
        can be deleted.
      content: *problem
