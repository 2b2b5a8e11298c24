openapi: 3.1.0
info:
  title: Annulus
  summary: Reads and writes by key, at any node.
  description: >-
    For people, with examples, in http.md beside this document. Where the cluster has users, each request shows the name and the password of one, by
    basic authentication, and any answer may be 401 or 403.
  version: 0.1.0
  license: {name: Apache-2.0, identifier: Apache-2.0}
servers:
- url: http://127.0.0.1:9701
  description: The first node of a local ring (annulus dev)
- url: http://127.0.0.1:9601
  description: Any node of a cluster, or its Service
paths:
  /kv/{key}:
    get:
      summary: Reads a key, with all values that were written at the same time
      parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/accept'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/min_context'
      responses:
        '200': {$ref: '#/components/responses/KvFound'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/KvAbsent'}
        '409': {$ref: '#/components/responses/KvSeveral'}
        default: {$ref: '#/components/responses/Error'}
    put:
      summary: Writes a value beside or in place of what is there, as its context says
      parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/context'
      - $ref: '#/components/parameters/ttl'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/sloppy'
      - $ref: '#/components/parameters/idempotency_key'
      requestBody:
        $ref: '#/components/requestBodies/KvPut'
      responses:
        '201': {$ref: '#/components/responses/KvWritten'}
        '400': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      summary: Deletes what the context covers, or what a read would show
      parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/context'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/sloppy'
      - $ref: '#/components/parameters/idempotency_key'
      requestBody:
        $ref: '#/components/requestBodies/KvDelete'
      responses:
        '200': {$ref: '#/components/responses/KvDeleted'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/KvAbsent'}
        default: {$ref: '#/components/responses/Error'}
  /v1/data/{key}:
    get:
      summary: Reads a key's value
      parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/accept'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/min_context'
      responses:
        '200': {$ref: '#/components/responses/DataFound'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    put:
      summary: Writes a value. The last write wins
      parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/ttl'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/sloppy'
      - $ref: '#/components/parameters/idempotency_key'
      requestBody:
        $ref: '#/components/requestBodies/DataPut'
      responses:
        '200': {$ref: '#/components/responses/DataWritten'}
        '400': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      summary: Deletes a key, if it is there
      parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/sloppy'
      - $ref: '#/components/parameters/idempotency_key'
      requestBody:
        $ref: '#/components/requestBodies/DataDelete'
      responses:
        '204': {$ref: '#/components/responses/Deleted'}
        '400': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
  /v1/types/{key}:
    get:
      summary: Reads a CRDT value, or a page of its members
      parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/after_member'
      - $ref: '#/components/parameters/limit_members'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/TypedFound'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    post:
      summary: Changes a CRDT value. What others do at the same time merges with it
      parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      requestBody:
        $ref: '#/components/requestBodies/TypedChange'
      responses:
        '200': {$ref: '#/components/responses/TypedChanged'}
        '400': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      summary: Deletes a CRDT value, with all its members
      parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '204': {$ref: '#/components/responses/Deleted'}
        '400': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
  /v1/keyspaces/{keyspace}/kv/{key}:
    get:
      summary: Reads a key, with all values that were written at the same time
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/accept'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/min_context'
      responses:
        '200': {$ref: '#/components/responses/KvFound'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/KvAbsent'}
        '409': {$ref: '#/components/responses/KvSeveral'}
        default: {$ref: '#/components/responses/Error'}
    put:
      summary: Writes a value beside or in place of what is there, as its context says
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/context'
      - $ref: '#/components/parameters/ttl'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/sloppy'
      - $ref: '#/components/parameters/idempotency_key'
      requestBody:
        $ref: '#/components/requestBodies/KvPut'
      responses:
        '201': {$ref: '#/components/responses/KvWritten'}
        '400': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      summary: Deletes what the context covers, or what a read would show
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/context'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/sloppy'
      - $ref: '#/components/parameters/idempotency_key'
      requestBody:
        $ref: '#/components/requestBodies/KvDelete'
      responses:
        '200': {$ref: '#/components/responses/KvDeleted'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/KvAbsent'}
        default: {$ref: '#/components/responses/Error'}
  /v1/keyspaces/{keyspace}/data/{key}:
    get:
      summary: Reads a key's value
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/accept'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/min_context'
      responses:
        '200': {$ref: '#/components/responses/DataFound'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    put:
      summary: Writes a value. The last write wins, or where the keyspace is strong the condition decides
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/if_match'
      - $ref: '#/components/parameters/if_absent'
      - $ref: '#/components/parameters/ttl'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/sloppy'
      - $ref: '#/components/parameters/idempotency_key'
      requestBody:
        $ref: '#/components/requestBodies/DataPut'
      responses:
        '200': {$ref: '#/components/responses/DataWritten'}
        '400': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      summary: Deletes a key, if it is there
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/if_match'
      - $ref: '#/components/parameters/if_absent'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/sloppy'
      - $ref: '#/components/parameters/idempotency_key'
      requestBody:
        $ref: '#/components/requestBodies/DataDelete'
      responses:
        '204': {$ref: '#/components/responses/Deleted'}
        '400': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
  /v1/keyspaces/{keyspace}/types/{key}:
    get:
      summary: Reads a CRDT value, or a page of its members
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/after_member'
      - $ref: '#/components/parameters/limit_members'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/TypedFound'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    post:
      summary: Changes a CRDT value. What others do at the same time merges with it
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      requestBody:
        $ref: '#/components/requestBodies/TypedChange'
      responses:
        '200': {$ref: '#/components/responses/TypedChanged'}
        '400': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      summary: Deletes a CRDT value, with all its members
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '204': {$ref: '#/components/responses/Deleted'}
        '400': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
  /v1/keyspaces/{keyspace}/keys:
    get:
      summary: Lists the keys of a keyspace, page by page, in no particular order
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/prefix'
      - $ref: '#/components/parameters/after'
      - $ref: '#/components/parameters/limit'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/KeysFound'}
        '400': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
  /v1/keyspaces:
    get:
      summary: Lists all keyspaces with their rules
      parameters:
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/KeyspacesFound'}
        '400': {$ref: '#/components/responses/Error'}
  /v1/keyspaces/{keyspace}:
    get:
      summary: Shows the rules of a keyspace
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/Keyspace'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    put:
      summary: Makes a keyspace; with the same rules it can be asked for again
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      requestBody:
        $ref: '#/components/requestBodies/KeyspaceRules'
      responses:
        '201': {$ref: '#/components/responses/Keyspace'}
        '400': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    patch:
      summary: Changes the rules of a keyspace that are given
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      requestBody:
        $ref: '#/components/requestBodies/KeyspaceRules'
      responses:
        '200': {$ref: '#/components/responses/Keyspace'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      summary: Deletes a keyspace with all its keys
      parameters:
      - $ref: '#/components/parameters/keyspace'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '204': {$ref: '#/components/responses/KeyspaceDeleted'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        default: {$ref: '#/components/responses/Error'}
  /v1/cluster:
    get:
      summary: Tells how the cluster is, as the asked node sees it
      description: It is made from the node's memory, so it is there when no quorum is.
      parameters:
      - $ref: '#/components/parameters/if_none_match'
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/Cluster'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/Error'}
  /v1/cluster/events:
    get:
      summary: Tells the same, and then what changes
      description: >-
        The first event, state, has the full state; those that follow, change, have a merge patch (RFC 7396) each, one a second at most. A slow client is sent
        the full state again. A comment comes when there is no news for 10 s. The stream ends when the node stops. A node has 32 of them; one more is answered 429.
      parameters:
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/ClusterEvents'}
        '400': {$ref: '#/components/responses/Error'}
  /v1/ring:
    get:
      summary: Tells who owns what, and which partition a key falls into
      parameters:
      - $ref: '#/components/parameters/if_none_match'
      - name: keyspace
        in: query
        description: With key, the keyspace that it is in.
        schema: {type: string}
      - name: key
        in: query
        description: The answer says in which partition this key is.
        schema: {type: string, minLength: 1, maxLength: 256}
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/Ring'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/Error'}
  /v1/hot-keys:
    get:
      summary: Tells which keys the clients of this node request far more often than others
      description: >-
        Of the last 10 s, the hottest first. Hot is what is wanted at least 100 times a second, and ten times as often as the average key or as often as
        all others together. Users are told of keys that they may read.
      parameters:
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/HotKeysFound'}
        '400': {$ref: '#/components/responses/Error'}
  /v1/figures:
    get:
      summary: Tells what the requests of this node's clients were like in the last ten minutes
      parameters:
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/Figures'}
        '400': {$ref: '#/components/responses/Error'}
  /v1/copies:
    get:
      summary: Tells which of a key's owners has which versions of it, and what concurrent values began with
      description: >-
        Each owner is asked, so this costs as much as a read of all, and 16 are answered at a time. Not for CRDT keyspaces.
      parameters:
      - name: keyspace
        in: query
        required: true
        schema: {type: string}
      - name: key
        in: query
        required: true
        schema: {type: string, minLength: 1, maxLength: 256}
      - $ref: '#/components/parameters/r'
      - $ref: '#/components/parameters/w'
      - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/Copies'}
        '400': {$ref: '#/components/responses/Error'}
components:
  parameters:
    key:
      name: key
      in: path
      required: true
      description: 1 to 256 characters, percent-encoded, '/' too.
      schema: {type: string, minLength: 1, maxLength: 256}
    keyspace:
      name: keyspace
      in: path
      required: true
      schema: {type: string}
    prefix:
      name: prefix
      in: query
      description: Only keys that begin with this.
      schema: {type: string, maxLength: 256}
    after:
      name: after
      in: query
      description: Where to go on - next of the page before, or a key.
      schema: {type: string}
    limit:
      name: limit
      in: query
      description: Most keys of the page; more than 10000 counts as that.
      schema: {type: integer, minimum: 1, default: 1000}
    after_member:
      name: after
      in: query
      description: Where to go on - next of the page before.
      schema: {type: string}
    limit_members:
      name: limit
      in: query
      description: Most members of the page; more than 10000 counts as that.
      schema: {type: integer, minimum: 1, default: 1000}
    r:
      name: r
      in: query
      description: How many owners must answer a read - one, quorum, all, local_quorum or a number. A delete reads first, and so do many changes of typed values; a PUT does not heed it.
      schema: {type: string}
      example: quorum
    w:
      name: w
      in: query
      description: How many owners must have a write on disk, as r, or each_quorum - a quorum at every site. A read does not heed it.
      schema: {type: string}
      example: quorum
    timeout:
      name: timeout
      in: query
      description: The request's timeout, 30s at most; a bare number is seconds.
      schema: {type: string, default: 2s}
      example: 500ms
    sloppy:
      name: sloppy
      in: query
      description: Use a sloppy quorum, if the keyspace allows it - other nodes stand in for owners that are down.
      schema: {type: boolean, default: false}
    idempotency_key:
      name: Idempotency-Key
      in: header
      description: A unique text for this write, such as a UUID. Repeats with it do not take effect again for ten minutes.
      schema: {type: string, minLength: 1, maxLength: 255}
    min_context:
      name: min_context
      in: query
      description: A read must have seen at least as much as this context.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Context'}
    if_none_match:
      name: if-none-match
      in: header
      description: The etag of an earlier answer; 304 says that it is still good.
      schema: {type: string}
    accept:
      name: accept
      in: header
      description: application/octet-stream for the value as it is.
      schema: {type: string, default: application/json}
    context:
      name: x-annulus-context
      in: header
      description: What the client has seen, where the body is not JSON. A context as JSON.
      schema: {type: string}
    ttl:
      name: x-annulus-ttl
      in: header
      description: Seconds to live, where the body is not JSON.
      schema: {type: integer, minimum: 1, maximum: 315360000}
    if_match:
      name: if-match
      in: header
      description: In strong keyspaces. The value's version in quotes, or * for any value.
      schema: {type: string}
      example: '"17"'
    if_absent:
      name: if-none-match
      in: header
      description: In strong keyspaces. Only *, the key has no value.
      schema: {type: string}
  requestBodies:
    KvPut:
      required: true
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvPut'}
        application/octet-stream: {}
    KvDelete:
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvDelete'}
    DataPut:
      required: true
      content:
        application/json:
          schema: {$ref: '#/components/schemas/DataPut'}
        application/octet-stream: {}
    KeyspaceRules:
      required: true
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KeyspaceRules'}
    TypedChange:
      required: true
      content:
        application/json:
          schema: {$ref: '#/components/schemas/TypedChange'}
    DataDelete:
      content:
        application/json:
          schema: {$ref: '#/components/schemas/DataDelete'}
  responses:
    KvFound:
      description: The value, or all that were written at the same time.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvFound'}
        application/octet-stream: {}
    KvSeveral:
      description: The key has several values, and the client asked for bytes, which can show one.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvSeveral'}
    KvAbsent:
      description: There is nothing; with the context of what was deleted.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvAbsent'}
    KvWritten:
      description: The value is on the disks of as many owners as were asked for.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvWritten'}
    KvDeleted:
      description: It is deleted.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvDeleted'}
    DataFound:
      description: The value.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/DataFound'}
        application/octet-stream: {}
    DataWritten:
      description: The value is on the disks of as many owners as were asked for.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/DataWritten'}
    TypedFound:
      description: The value, or a page of its members.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/TypedFound'}
    TypedChanged:
      description: The change is on the disks of as many owners as were asked for.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/TypedChanged'}
    KeysFound:
      description: A page of keys. It may be short, or empty, while there are more.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KeysFound'}
    KeyspacesFound:
      description: All keyspaces, by name.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KeyspacesFound'}
    Keyspace:
      description: The keyspace as it is now.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Keyspace'}
    KeyspaceDeleted:
      description: Nothing reads it any more. Its data is removed from disk in the background.
    Cluster:
      description: How the cluster is.
      headers:
        etag: {schema: {type: string}}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Cluster'}
    ClusterEvents:
      description: Events, each with a Cluster or a merge patch of it as its data.
      content:
        text/event-stream: {}
    Ring:
      description: The placement.
      headers:
        etag: {schema: {type: string}}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Ring'}
    HotKeysFound:
      description: The hot keys. Usually there are none.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/HotKeysFound'}
    Figures:
      description: A row for each five seconds.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Figures'}
    Copies:
      description: What each owner has.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Copies'}
    NotModified:
      description: The client has it already.
    Deleted:
      description: There is no value now.
    Error:
      description: It failed; outcome says what became of a write.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
  schemas:
    Context:
      type: object
      description: What a client has seen of a key. Return it as it came.
      required: [vector_clock]
      properties:
        vector_clock: {type: object, additionalProperties: {type: integer}}
        tag: {type: string}
    KvPut:
      type: object
      required: [value]
      properties:
        value: {type: string, contentEncoding: base64}
        context: {$ref: '#/components/schemas/Context'}
        ttl: {type: integer, minimum: 1, maximum: 315360000}
    KvDelete:
      type: object
      properties:
        context: {$ref: '#/components/schemas/Context'}
    KvValue:
      type: object
      required: [value, context]
      properties:
        value: {type: string, contentEncoding: base64}
        context: {$ref: '#/components/schemas/Context'}
        ttl: {type: integer, description: Seconds that are left.}
    KvFound:
      type: object
      required: [key, values, context]
      properties:
        key: {type: string}
        values: {type: array, items: {$ref: '#/components/schemas/KvValue'}}
        context: {$ref: '#/components/schemas/Context'}
    KvSeveral:
      type: object
      required: [key, values, context, error]
      properties:
        key: {type: string}
        values: {type: array, items: {$ref: '#/components/schemas/KvValue'}}
        context: {$ref: '#/components/schemas/Context'}
        error: {$ref: '#/components/schemas/Failure'}
    KvAbsent:
      type: object
      required: [key, error]
      properties:
        key: {type: string}
        context: {$ref: '#/components/schemas/Context'}
        error: {$ref: '#/components/schemas/Failure'}
    KvWritten:
      type: object
      required: [key, context]
      properties:
        key: {type: string}
        context: {$ref: '#/components/schemas/Context'}
    KvDeleted:
      type: object
      required: [key, deleted, context]
      properties:
        key: {type: string}
        deleted: {type: boolean}
        context: {$ref: '#/components/schemas/Context'}
    DataPut:
      type: object
      required: [value]
      properties:
        value: {description: Any JSON.}
        ttl: {type: integer, minimum: 1, maximum: 315360000}
        if: {$ref: '#/components/schemas/Condition'}
    DataDelete:
      type: object
      properties:
        if: {$ref: '#/components/schemas/Condition'}
    Condition:
      type: object
      description: One of these must hold, or the answer is 409. Keyspaces whose conflict is not strong refuse it.
      minProperties: 1
      maxProperties: 1
      properties:
        absent: {type: boolean, const: true}
        present: {type: boolean, const: true}
        version: {type: integer, description: The value's version.}
        value: {description: The value as the text that it was written as.}
    DataFound:
      type: object
      description: It has value, or bytes where the value was written as bytes that are not JSON.
      required: [version]
      properties:
        value: {description: Any JSON.}
        bytes: {type: string, contentEncoding: base64}
        version: {type: integer}
        ttl: {type: integer, description: Seconds that are left.}
    DataWritten:
      type: object
      required: [version]
      properties:
        version: {type: integer}
    Texts: {type: array, items: {type: string}, maxItems: 10000}
    Type: {type: string, enum: [string, counter, set, map, list, sorted_set]}
    TypedChange:
      type: object
      description: One of the types, and when the value ends.
      properties:
        string: {type: object, required: [set], properties: {set: {type: string}}}
        counter:
          type: object
          description: One of both.
          properties:
            add: {type: integer}
            set: {type: integer}
        set:
          type: object
          properties:
            add: {$ref: '#/components/schemas/Texts'}
            remove: {$ref: '#/components/schemas/Texts'}
        map:
          type: object
          properties:
            set: {type: object, additionalProperties: {type: [string, number]}}
            add: {type: object, additionalProperties: {type: integer}}
            remove: {$ref: '#/components/schemas/Texts'}
        list:
          type: object
          properties:
            push_left: {$ref: '#/components/schemas/Texts'}
            push_right: {$ref: '#/components/schemas/Texts'}
            pop_left: {type: integer, minimum: 1}
            pop_right: {type: integer, minimum: 1}
        sorted_set:
          type: object
          properties:
            set: {type: object, additionalProperties: {type: number}}
            remove: {$ref: '#/components/schemas/Texts'}
        ttl: {type: integer, minimum: 1, maximum: 315360000}
    TypedFound:
      type: object
      required: [type]
      properties:
        type: {$ref: '#/components/schemas/Type'}
        value: {description: A text or a number, a list of members or elements, or an object of fields or scores.}
        value_base64: {description: What of it is no UTF-8, in base64.}
        next: {type: string, description: Give it as after for the next page. Absent on the last.}
        ttl: {type: integer, description: Seconds that are left.}
    TypedChanged:
      type: object
      required: [type]
      properties:
        type: {$ref: '#/components/schemas/Type'}
        value: {description: The number now; of a map, those that were added to.}
        changed: {type: integer, description: Members that are new, or gone.}
        popped: {type: array, items: {type: string}}
        popped_base64: {type: array, items: {type: string, contentEncoding: base64}}
    KeysFound:
      type: object
      required: [keys]
      properties:
        keys: {type: array, items: {type: string}}
        keys_base64: {type: array, items: {type: string, contentEncoding: base64}, description: Keys that are not UTF-8.}
        next: {type: string, description: Give it as after for the next page. Absent on the last.}
    HotKeysFound:
      type: object
      required: [hot_keys]
      properties:
        hot_keys: {type: array, items: {$ref: '#/components/schemas/HotKey'}}
    HotKey:
      type: object
      required: [keyspace, kind, per_second, times_average]
      properties:
        keyspace: {type: string}
        key: {type: string}
        key_base64: {type: string, contentEncoding: base64, description: Instead of key where that is not UTF-8.}
        kind: {type: string, enum: [read, write]}
        per_second: {type: number, description: "How often, at least."}
        times_average: {type: number, description: How many times as often as the average key.}
    Figures:
      type: object
      required: [every_ms, rows]
      properties:
        every_ms: {type: integer, description: The time that each row is about.}
        rows: {type: array, items: {$ref: '#/components/schemas/FiguresRow'}, description: "The latest last; 120 at most."}
    FiguresRow:
      type: object
      required: [at_ms, requests, failed]
      properties:
        at_ms: {type: integer, description: When that time ended.}
        requests: {type: integer}
        failed: {type: integer, description: Those of them that failed by no fault of the client.}
        p99_ms: {type: number, description: "The 99th percentile of latency. Absent where there were none."}
    Copies:
      type: object
      required: [partition, owners]
      properties:
        partition: {type: integer}
        owners: {type: array, items: {$ref: '#/components/schemas/Copy'}, description: "While the partition moves, the old and the new ones."}
        ancestors: {type: array, items: {$ref: '#/components/schemas/Ancestor'}, description: "What the key's concurrent values began with: none if their writers had read nothing in common. Absent: there are no concurrent values, or the owners no longer remember."}
    Ancestor:
      allOf:
      - $ref: '#/components/schemas/Version'
      - type: object
        properties:
          value: {type: string, contentEncoding: base64, description: "Absent: the key was deleted, or the value has expired."}
    Copy:
      type: object
      description: Either versions or silent is there.
      required: [node]
      properties:
        node: {type: string, description: "The owner, by name."}
        versions: {type: array, items: {$ref: '#/components/schemas/Version'}, description: "None: it knows nothing of the key."}
        silent: {type: string, description: Why it does not say.}
    Version:
      type: object
      required: [id, written_ms]
      properties:
        id: {type: string, description: "The write that made it: the same at all owners."}
        written_ms: {type: integer}
        bytes: {type: integer, description: "How long the value is. Absent: the key was deleted, or the value has expired."}
        expires_ms: {type: integer}
        replaced: {type: boolean, description: "True: another owner knows what came after it. Else absent."}
    KeyspaceRules:
      type: object
      description: What is left out is the default, or stays as it is.
      properties:
        conflict: {type: string, enum: [siblings, lww, types, strong], default: siblings, description: How concurrent writes are resolved. It can't be changed later.}
        read: {type: string, default: quorum, description: How many owners must answer a read by default - as r.}
        write: {type: string, default: quorum, description: How many owners must have a write by default - as w.}
        default_ttl: {type: integer, minimum: 0, maximum: 315360000, default: 0, description: Default time to live in seconds. 0 is for ever.}
        durability: {type: string, enum: [sync, async], default: sync, description: Whether a write is synced to disk before it is acknowledged.}
        max_value_bytes: {type: integer, minimum: 1, maximum: 16777216, default: 1048576}
        allow_sloppy: {type: boolean, default: false, description: Whether requests may be sloppy.}
        evict: {type: string, enum: [lru, lfu], description: Makes it a cache - the eviction policy. It can't be added or removed later.}
        max_bytes: {type: integer, minimum: 0, default: 0, description: "Of a cache the most bytes at each node, 1 MiB or more. 0 is as many as its disk has to spare."}
    Keyspace:
      type: object
      description: All rules, or none where this node's version does not know some of them.
      required: [name]
      properties:
        name: {type: string}
        conflict: {type: string, enum: [siblings, lww, types, strong]}
        read: {type: string}
        write: {type: string}
        default_ttl: {type: integer}
        durability: {type: string, enum: [sync, async]}
        max_value_bytes: {type: integer}
        allow_sloppy: {type: boolean}
        evict: {type: string, enum: [lru, lfu], description: Of a cache alone.}
        max_bytes: {type: integer, description: Of a cache alone.}
        managed_by: {type: string, description: Who alone changes and deletes it. Absent where anybody does.}
    KeyspacesFound:
      type: object
      required: [version, keyspaces]
      properties:
        version: {type: integer, description: Counts the changes.}
        keyspaces: {type: array, items: {$ref: '#/components/schemas/Keyspace'}}
    Cluster:
      type: object
      description: What is not known is absent. Fields that end in _ms are times, in milliseconds since 1970.
      required: [asked, at_ms, verdict, problems, nodes, down_after_ms, own, log]
      properties:
        asked: {type: string, description: The name of the node that says this.}
        at_ms: {type: integer, description: Since when it is as it is.}
        cluster_name: {type: string, description: Namespace and name of a KVCluster; other clusters may have none.}
        verdict: {type: string, enum: [founding, healthy, degraded, unavailable], description: Degraded - something is wrong and as far as this node knows every key can be read and written. Unavailable - some can't.}
        problems: {type: array, items: {$ref: '#/components/schemas/Problem'}, description: The worst first.}
        cluster_id: {type: string}
        epoch: {type: integer, description: The placement's version. This and what belongs to it is absent before the first.}
        partitions: {type: integer}
        replication_factor: {type: integer}
        by_state: {$ref: '#/components/schemas/ByState'}
        nodes: {type: object, additionalProperties: {$ref: '#/components/schemas/Node'}, description: "The members, by name."}
        down_after_ms: {type: integer, description: How long a suspect has to refute the suspicion when several nodes suspect it.}
        own: {$ref: '#/components/schemas/OwnState'}
        log: {type: array, items: {$ref: '#/components/schemas/Change'}, description: "Recent changes, the latest first; 100 at most."}
    Problem:
      type: object
      required: [id, severity, title, text]
      properties:
        id: {type: string, description: "The name of its kind, which does not change."}
        severity: {type: string, enum: [critical, warning, notice]}
        title: {type: string}
        text: {type: string, description: "What follows from it, and what to do."}
        command: {type: string, description: What to call to look further.}
        since_ms: {type: integer}
    ByState:
      type: object
      description: Numbers of partitions.
      required: [whole, missing, lost, moving]
      properties:
        whole: {type: integer, description: All owners are up.}
        missing: {type: integer, description: "Some owners are down, and a quorum is left."}
        lost: {type: integer, description: No quorum is left until some of them are back.}
        moving: {type: integer, description: They are moved from node to node. Each is one of the above as well.}
    Node:
      type: object
      description: From disk on, what the node last said of itself.
      required: [id, zone, capacity, state, vnodes, liveness]
      properties:
        id: {type: string}
        zone: {type: string}
        capacity: {type: integer}
        state: {type: string, enum: [active, draining]}
        vnodes: {type: integer, description: Partitions that it owns.}
        vnodes_planned: {type: integer, description: How many that will be once nothing moves any more. Absent while nothing does.}
        liveness: {type: string, enum: [alive, suspect, down]}
        since_ms: {type: integer}
        accusers: {type: array, items: {type: string}, description: "The nodes that suspect it, by name; four at most."}
        disk: {type: string, enum: [ok, low, full, damaged, hung]}
        epoch: {type: integer}
        version: {type: string}
        generation: {type: integer, description: How often it was started.}
        requests_in_flight: {type: integer}
        hint_bytes: {type: integer, description: Hints that it keeps for other nodes.}
    OwnState:
      type: object
      description: What the asked node alone knows of itself.
      required: [phase, started_ms, data_bytes, unsound_vnodes, hints]
      properties:
        phase: {type: string, enum: [waiting_for_placement, serving, draining]}
        started_ms: {type: integer}
        keys: {type: integer}
        data_bytes: {type: integer}
        disk_free_bytes: {type: integer, description: In steps of 1 MiB.}
        disk_total_bytes: {type: integer}
        unsound_vnodes: {type: integer, description: Replicas that are damaged or not rebuilt yet.}
        compared_ms: {type: integer, description: "Since then all its replicas have been compared with those of the other owners, in whole minutes."}
        compared_within_ms: {type: integer, description: How long ago that may be.}
        clock_problem: {type: string, description: Why it can't timestamp writes.}
        hints: {type: object, additionalProperties: {$ref: '#/components/schemas/Hints'}, description: "Hints that it keeps for nodes that are down, by name."}
    Hints:
      type: object
      required: [hints, bytes, oldest_ms]
      properties:
        hints: {type: integer}
        bytes: {type: integer}
        oldest_ms: {type: integer}
    Change:
      type: object
      required: [at_ms, text]
      properties:
        at_ms: {type: integer}
        node: {type: string}
        text: {type: string}
    Ring:
      type: object
      required: [epoch, fingerprint, partitions, replication_factor, nodes, owners, moves]
      properties:
        epoch: {type: integer}
        fingerprint: {type: string}
        partitions: {type: integer}
        replication_factor: {type: integer}
        nodes: {type: array, items: {$ref: '#/components/schemas/Member'}}
        owners: {type: array, items: {type: array, items: {type: integer}}, description: "For each partition its owners as positions in nodes, the preferred one first."}
        moves: {type: array, items: {$ref: '#/components/schemas/Move'}}
        partition: {type: integer, description: Where the key is that was asked for.}
        token: {type: string, description: "Its hash, as 16 hexadecimal digits."}
    Member:
      type: object
      required: [name, id, zone, capacity, state, grpc, http]
      properties:
        name: {type: string}
        id: {type: string}
        zone: {type: string}
        capacity: {type: integer}
        state: {type: string, enum: [active, draining]}
        grpc: {type: string, description: "Where clients find it, as host:port."}
        http: {type: string}
    Move:
      type: object
      required: [partition, stage]
      properties:
        partition: {type: integer}
        from: {type: string, description: The owner that gives up its replica; absent when replicas are added.}
        to: {type: string, description: The owner that receives one.}
        stage: {type: string, enum: [PREPARE, DUAL, STREAM, VERIFY, READ_NEW, COMMIT, CLEANUP]}
    Error:
      type: object
      required: [error]
      properties:
        error: {$ref: '#/components/schemas/Failure'}
    Failure:
      type: object
      required: [code, message, retryable, outcome]
      properties:
        code: {type: string}
        message: {type: string}
        retryable: {type: boolean, description: The same request may succeed later.}
        outcome: {type: string, enum: [rejected, unknown]}
        current:
          type: object
          description: What the key holds for which a condition does not hold. Absent where it has no value.
          required: [version]
          properties:
            version: {type: integer}
