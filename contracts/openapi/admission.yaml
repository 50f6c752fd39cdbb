# Printed by `python -m tests.contracts.admission_document`; a test compares the two.
openapi: "3.1.0"
info:
  title: "Fencepost: admission"
  version: "1"
  description: >-
    What a worker says to the voter that owns the checkpoint. A worker asks any voter; one that does not own
    answers 421 with the URLs of all. Every request may be repeated: what it asks for is decided once. Bodies
    are JSON, or msgpack by Content-Type, and the answer comes in the form of the question; errors are always
    application/problem+json and say with `certainty` what became of the request. Members that a reader does
    not know are to be ignored, except in a binding and a target, which are exact. The order of refusals is:
    401, 404 and 405, 403, 429 and 503 for want of room, 413, then what the operation itself says; 431 comes
    before all, and so does 400 for what is no HTTP but has a valid bearer.
servers:
  - url: "http://127.0.0.1:7201"
    description: "The admission listener of one voter."
security:
  - bearer: []
paths:
  /v1/poll:
    post:
      operationId: poll
      summary: "Make contact, and learn of open claims and stops"
      description: >-
        The contact that keeps a worker's attempts from being lost. Held back while there is no news, for
        `wait_s` at most; a later poll of the same worker ends it. A poll with an older number than one heard
        before is answered and believed in nothing. Of two processes under one name the later life of one
        ledger counts; of two ledgers the one in contact.
      parameters:
        - name: Fencepost-Copy
          in: header
          description: >-
            One of several workers that share this credential: it is a worker of its own, called
            `CREDENTIAL/COPY`.
          schema:
            type: string
            pattern: "^[0-9a-f]{8}$"
      requestBody:
        description: "At most 1048576 bytes, lists of at most 1000 items."
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/Poll"
          application/msgpack:
            schema:
              $ref: "#/components/schemas/Poll"
      responses:
        "200":
          description: Decided.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/PollReply"
            application/msgpack:
              schema:
                $ref: "#/components/schemas/PollReply"
        "400":
          $ref: "#/components/responses/BadRequest"
        "401":
          $ref: "#/components/responses/Unauthorized"
        "403":
          $ref: "#/components/responses/Forbidden"
        "408":
          $ref: "#/components/responses/Timeout"
        "409":
          $ref: "#/components/responses/Refused"
        "413":
          $ref: "#/components/responses/TooLarge"
        "415":
          $ref: "#/components/responses/UnsupportedMediaType"
        "421":
          $ref: "#/components/responses/NotOwner"
        "429":
          $ref: "#/components/responses/TooManyRequests"
        "431":
          $ref: "#/components/responses/HeadersTooLarge"
        "500":
          $ref: "#/components/responses/Failed"
        "503":
          $ref: "#/components/responses/Unavailable"
  /v1/permits:
    post:
      operationId: permits
      summary: "Ask for the permits of attempts that are durably reserved"
      description: >-
        `granted` with the fencing token, the same for the same reservation while the attempt is Admitted, or
        `denied` with a reason. A permit may exist after a lost answer: ask again under the same reservation.
      parameters:
        - name: Fencepost-Copy
          in: header
          description: >-
            One of several workers that share this credential: it is a worker of its own, called
            `CREDENTIAL/COPY`.
          schema:
            type: string
            pattern: "^[0-9a-f]{8}$"
      requestBody:
        description: "At most 1048576 bytes, lists of at most 1000 items."
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/Permits"
          application/msgpack:
            schema:
              $ref: "#/components/schemas/Permits"
      responses:
        "200":
          description: Decided.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Answers"
            application/msgpack:
              schema:
                $ref: "#/components/schemas/Answers"
        "400":
          $ref: "#/components/responses/BadRequest"
        "401":
          $ref: "#/components/responses/Unauthorized"
        "403":
          $ref: "#/components/responses/Forbidden"
        "408":
          $ref: "#/components/responses/Timeout"
        "409":
          $ref: "#/components/responses/Refused"
        "413":
          $ref: "#/components/responses/TooLarge"
        "415":
          $ref: "#/components/responses/UnsupportedMediaType"
        "421":
          $ref: "#/components/responses/NotOwner"
        "429":
          $ref: "#/components/responses/TooManyRequests"
        "431":
          $ref: "#/components/responses/HeadersTooLarge"
        "500":
          $ref: "#/components/responses/Failed"
        "503":
          $ref: "#/components/responses/Unavailable"
  /v1/fences:
    post:
      operationId: fences
      summary: "Ask that no permit may ever exist for attempts"
      description: "`fenced`: none exists and none ever will; `permit_exists`: one does, so nothing is proved."
      parameters:
        - name: Fencepost-Copy
          in: header
          description: >-
            One of several workers that share this credential: it is a worker of its own, called
            `CREDENTIAL/COPY`.
          schema:
            type: string
            pattern: "^[0-9a-f]{8}$"
      requestBody:
        description: "At most 1048576 bytes, lists of at most 1000 items."
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/Fences"
          application/msgpack:
            schema:
              $ref: "#/components/schemas/Fences"
      responses:
        "200":
          description: Decided.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Answers"
            application/msgpack:
              schema:
                $ref: "#/components/schemas/Answers"
        "400":
          $ref: "#/components/responses/BadRequest"
        "401":
          $ref: "#/components/responses/Unauthorized"
        "403":
          $ref: "#/components/responses/Forbidden"
        "408":
          $ref: "#/components/responses/Timeout"
        "409":
          $ref: "#/components/responses/Refused"
        "413":
          $ref: "#/components/responses/TooLarge"
        "415":
          $ref: "#/components/responses/UnsupportedMediaType"
        "421":
          $ref: "#/components/responses/NotOwner"
        "429":
          $ref: "#/components/responses/TooManyRequests"
        "431":
          $ref: "#/components/responses/HeadersTooLarge"
        "500":
          $ref: "#/components/responses/Failed"
        "503":
          $ref: "#/components/responses/Unavailable"
  /v1/outputs:
    post:
      operationId: outputs
      summary: "Send output that somebody wants to read"
      description: "The answer to `wanted` of a poll's reply; `recorded`, whether or not anybody still waits for it."
      parameters:
        - name: Fencepost-Copy
          in: header
          description: >-
            One of several workers that share this credential: it is a worker of its own, called
            `CREDENTIAL/COPY`.
          schema:
            type: string
            pattern: "^[0-9a-f]{8}$"
      requestBody:
        description: "At most 1048576 bytes, lists of at most 1000 items."
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/Outputs"
          application/msgpack:
            schema:
              $ref: "#/components/schemas/Outputs"
      responses:
        "200":
          description: Decided.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Answers"
            application/msgpack:
              schema:
                $ref: "#/components/schemas/Answers"
        "400":
          $ref: "#/components/responses/BadRequest"
        "401":
          $ref: "#/components/responses/Unauthorized"
        "403":
          $ref: "#/components/responses/Forbidden"
        "408":
          $ref: "#/components/responses/Timeout"
        "409":
          $ref: "#/components/responses/Refused"
        "413":
          $ref: "#/components/responses/TooLarge"
        "415":
          $ref: "#/components/responses/UnsupportedMediaType"
        "421":
          $ref: "#/components/responses/NotOwner"
        "429":
          $ref: "#/components/responses/TooManyRequests"
        "431":
          $ref: "#/components/responses/HeadersTooLarge"
        "500":
          $ref: "#/components/responses/Failed"
        "503":
          $ref: "#/components/responses/Unavailable"
  /v1/reports:
    post:
      operationId: reports
      summary: "Say what became of attempts"
      description: >-
        `recorded`, `evidence` and `no_such_run` are final and end the repetition of a report; `denied` is
        not: say it again later.
      parameters:
        - name: Fencepost-Copy
          in: header
          description: >-
            One of several workers that share this credential: it is a worker of its own, called
            `CREDENTIAL/COPY`.
          schema:
            type: string
            pattern: "^[0-9a-f]{8}$"
      requestBody:
        description: "At most 1048576 bytes, lists of at most 1000 items."
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/Reports"
          application/msgpack:
            schema:
              $ref: "#/components/schemas/Reports"
      responses:
        "200":
          description: Decided.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Answers"
            application/msgpack:
              schema:
                $ref: "#/components/schemas/Answers"
        "400":
          $ref: "#/components/responses/BadRequest"
        "401":
          $ref: "#/components/responses/Unauthorized"
        "403":
          $ref: "#/components/responses/Forbidden"
        "408":
          $ref: "#/components/responses/Timeout"
        "409":
          $ref: "#/components/responses/Refused"
        "413":
          $ref: "#/components/responses/TooLarge"
        "415":
          $ref: "#/components/responses/UnsupportedMediaType"
        "421":
          $ref: "#/components/responses/NotOwner"
        "429":
          $ref: "#/components/responses/TooManyRequests"
        "431":
          $ref: "#/components/responses/HeadersTooLarge"
        "500":
          $ref: "#/components/responses/Failed"
        "503":
          $ref: "#/components/responses/Unavailable"
components:
  securitySchemes:
    bearer:
      type: http
      scheme: bearer
      description: "A credential of role worker."
  responses:
    BadRequest:
      description: "The body is no such message, or has a version that this voter does not speak."
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    Unauthorized:
      description: "Not exactly one valid bearer; the same answer whatever was wrong with it."
      headers:
        WWW-Authenticate:
          description: "Always Bearer."
          schema:
            type: string
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    Forbidden:
      description: "The credential is not a worker's."
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    Timeout:
      description: "The body did not come in time."
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    Refused:
      description: >-
        This process does not count: another one under the worker's name does (on polls), or its ledger is of
        another cluster or of a later generation than this owner. A person has to put it right.
      headers:
        Retry-After:
          description: "Whole seconds to wait before the next request."
          schema:
            type: integer
            minimum: 0
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    TooLarge:
      description: "The body is longer than the limit, or holds more than one command can."
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    UnsupportedMediaType:
      description: "Neither JSON nor msgpack."
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    TooManyRequests:
      description: >-
        Too much of this credential, or of all, waits, or its workers are too many or tell too much; nothing
        was done.
      headers:
        Retry-After:
          description: "Whole seconds to wait before the next request."
          schema:
            type: integer
            minimum: 0
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    HeadersTooLarge:
      description: "A header field or the request line is too long."
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    Failed:
      description: "A fault of this voter; what became of the request is unknown."
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    Unavailable:
      description: "Not applied (`not_done`), or outcome unknown (`unknown`): do not assume either way, ask again."
      headers:
        Retry-After:
          description: "Whole seconds to wait before the next request."
          schema:
            type: integer
            minimum: 0
      content:
        "application/problem+json":
          schema:
            $ref: "#/components/schemas/Problem"
    NotOwner:
      description: "This voter does not own the checkpoint (any more); nothing was done."
      content:
        application/json:
          schema:
            $ref: "#/components/schemas/NotOwner"
        application/msgpack:
          schema:
            $ref: "#/components/schemas/NotOwner"
  schemas:
    Accept:
      description: "The engine accepted the work."
      type: object
      required:
        - kind
        - run_id
        - attempt
        - incarnation
        - ledger
        - execution_id
        - started_ms
      properties:
        kind:
          enum:
            - accept
        run_id:
          type: string
          maxLength: 64
        attempt:
          type: integer
          minimum: 1
          maximum: 9007199254740991
        incarnation:
          description: "the process life that reserved the attempt (not always the one that reports)."
          type: string
          maxLength: 64
        ledger:
          description: "identity of the ledger file that the report comes from."
          type: string
          maxLength: 64
        evidence:
          description: "what the ledger and the host prove, in words."
          type: string
          maxLength: 1024
          default: ""
        execution_id:
          type: string
          maxLength: 256
        started_ms:
          type: integer
          minimum: -9007199254740991
          maximum: 9007199254740991
    Acceptance:
      description: >-
        An acceptance inside the report of an end, if no `Accept` was answered before; the owner records it
        first.
      type: object
      required:
        - execution_id
        - started_ms
      properties:
        execution_id:
          type: string
          maxLength: 256
        started_ms:
          type: integer
          minimum: -9007199254740991
          maximum: 9007199254740991
    Answer:
      description: "The final answer to one item."
      type: object
      required:
        - kind
      properties:
        kind:
          description: >-
            `granted`, `denied`, `permit_exists`, `fenced`, `recorded`, `evidence` (kept, and nothing moved)
            or `no_such_run`.
          type: string
          maxLength: 64
        reason:
          description: "why it was denied, in snake_case; None otherwise."
          anyOf:
            - type: string
            - type: "null"
          default: null
        token:
          description: "the fencing token of a granted permit."
          anyOf:
            - type: integer
            - type: "null"
          default: null
    Answers:
      description: "Reply to permits, fences and reports: one answer per item, in order."
      type: object
      required:
        - items
      properties:
        items:
          type: array
          items:
            $ref: "#/components/schemas/Answer"
    Binding:
      description: >-
        All that a claim binds an attempt to; a permit is granted only to exactly the stored one. Its numbers
        have no upper limit of their own: one that is not exactly the stored one is denied, whatever it is.
      type: object
      required:
        - cluster_id
        - generation
        - namespace
        - schedule_id
        - occurrence
        - run_id
        - attempt
        - owner
        - epoch
        - worker
        - incarnation
        - ledger
        - digest
        - authority
      additionalProperties: false
      properties:
        cluster_id:
          type: string
          maxLength: 64
        generation:
          type: integer
        namespace:
          type: string
          maxLength: 64
        schedule_id:
          type: string
          maxLength: 64
        occurrence:
          description: "`scheduled_for` as text, or `manual/` and the trigger id."
          type: string
          maxLength: 128
        run_id:
          type: string
          maxLength: 64
        attempt:
          type: integer
          minimum: 1
        owner:
          type: string
          maxLength: 64
        epoch:
          type: integer
        worker:
          type: string
          maxLength: 64
        incarnation:
          type: string
          maxLength: 64
        ledger:
          type: string
          maxLength: 64
        digest:
          description: "lower-case hex sha256 of the frozen target."
          type: string
          maxLength: 64
        authority:
          description: "execution authority: the pool the worker's credential must be bound to."
          type: string
          maxLength: 64
    CannotTell:
      description: "The outcome cannot be observed any more (or the ledger has no row)."
      type: object
      required:
        - kind
        - run_id
        - attempt
        - incarnation
        - ledger
      properties:
        kind:
          enum:
            - cannot_tell
        run_id:
          type: string
          maxLength: 64
        attempt:
          type: integer
          minimum: 1
          maximum: 9007199254740991
        incarnation:
          description: "the process life that reserved the attempt (not always the one that reports)."
          type: string
          maxLength: 64
        ledger:
          description: "identity of the ledger file that the report comes from."
          type: string
          maxLength: 64
        evidence:
          description: "what the ledger and the host prove, in words."
          type: string
          maxLength: 1024
          default: ""
        alive:
          description: "the host showed processes of the work when the worker looked."
          type: boolean
          default: false
    Claim:
      description: "An open claim as the owner lists it to its worker."
      type: object
      required:
        - binding
        - schedule
        - scheduled_for
        - idempotency_key
        - target
        - not_before_ms
      properties:
        binding:
          $ref: "#/components/schemas/Binding"
        schedule:
          description: "the schedule's name (its id is in the binding)."
          type: string
        scheduled_for:
          description: >-
            text for FENCEPOST_SCHEDULED_FOR: the occurrence's instant, or the trigger instant of a manual
            run.
          type: string
        idempotency_key:
          description: "lower-case hex sha256 of schedule_id and occurrence."
          type: string
        target:
          anyOf:
            - $ref: "#/components/schemas/CommandTarget"
            - $ref: "#/components/schemas/WebhookTarget"
            - $ref: "#/components/schemas/TaskTarget"
            - $ref: "#/components/schemas/RemoteTarget"
          discriminator:
            propertyName: kind
            mapping:
              command: "#/components/schemas/CommandTarget"
              webhook: "#/components/schemas/WebhookTarget"
              task: "#/components/schemas/TaskTarget"
              remote: "#/components/schemas/RemoteTarget"
        not_before_ms:
          description: "no permit is granted before this instant."
          type: integer
        endpoint:
          description: "where a webhook or a remote job goes; None for other work."
          anyOf:
            - $ref: "#/components/schemas/Endpoint"
            - type: "null"
          default: null
    CommandTarget:
      description: "A command to run on the worker's host; argv is never passed through a shell."
      type: object
      required:
        - kind
        - argv
      additionalProperties: false
      properties:
        kind:
          enum:
            - command
        argv:
          description: "program and arguments, at least the program."
          type: array
          items:
            type: string
          minItems: 1
        env:
          description: "variables added to PATH, HOME, LANG, TZ and FENCEPOST_*."
          type: object
          additionalProperties:
            anyOf:
              - type: string
              - $ref: "#/components/schemas/SecretName"
          default: {}
        cwd:
          description: "working directory, or None for the worker's own."
          anyOf:
            - type: string
            - type: "null"
          default: null
        timeout_ms:
          description: "how long it may run, milliseconds, or None for no limit."
          anyOf:
            - type: integer
              minimum: 1
              maximum: 9007199254740991
            - type: "null"
          default: null
        user:
          description: "whom it runs as, or None for the worker's own user; the worker allows those that its file names."
          anyOf:
            - type: string
              maxLength: 64
              minLength: 1
            - type: "null"
          default: null
        umask:
          description: "what its files are not open to, octal, or None for the worker's own."
          anyOf:
            - type: string
              pattern: "^[0-7]{3}$"
            - type: "null"
          default: null
        nofile:
          description: "how many files one of its processes may have open, or None for as many as the worker was given."
          anyOf:
            - type: integer
              minimum: 1
              maximum: 9007199254740991
            - type: "null"
          default: null
        memory_mib:
          description: "how much address space one of its processes may have, or None for no limit."
          anyOf:
            - type: integer
              minimum: 1
              maximum: 1073741824
            - type: "null"
          default: null
        cpu_s:
          description: "how many seconds of CPU one of its processes may use, or None for no limit."
          anyOf:
            - type: integer
              minimum: 1
              maximum: 1073741824
            - type: "null"
          default: null
    ConfirmStopped:
      description: "After a stop was noted: nothing of the work is alive any more, however it ended."
      type: object
      required:
        - kind
        - run_id
        - attempt
        - incarnation
        - ledger
        - consumed
        - ended_ms
      properties:
        kind:
          enum:
            - confirm_stopped
        run_id:
          type: string
          maxLength: 64
        attempt:
          type: integer
          minimum: 1
          maximum: 9007199254740991
        incarnation:
          description: "the process life that reserved the attempt (not always the one that reports)."
          type: string
          maxLength: 64
        ledger:
          description: "identity of the ledger file that the report comes from."
          type: string
          maxLength: 64
        evidence:
          description: "what the ledger and the host prove, in words."
          type: string
          maxLength: 1024
          default: ""
        consumed:
          description: "whether launch permission was ever consumed; False stands for a local fence."
          type: boolean
        exit_code:
          anyOf:
            - type: integer
              minimum: -2147483648
              exclusiveMaximum: 4294967296
            - type: "null"
          default: null
        ended_ms:
          type: integer
          minimum: -9007199254740991
          maximum: 9007199254740991
        accepted:
          anyOf:
            - $ref: "#/components/schemas/Acceptance"
            - type: "null"
          default: null
    Endpoint:
      description: "Where a webhook or a remote job goes, as the endpoint stands at this attempt."
      type: object
      required:
        - url
        - timeout_ms
      additionalProperties: false
      properties:
        url:
          anyOf:
            - type: string
            - $ref: "#/components/schemas/SecretName"
        timeout_ms:
          description: "the limit of one request, from before the connection to the end of the answer, milliseconds."
          type: integer
          minimum: 1
          maximum: 9007199254740991
        headers:
          description: "sent beside those that are ours, and never in their place."
          type: object
          additionalProperties:
            anyOf:
              - type: string
              - $ref: "#/components/schemas/SecretName"
          default: {}
        sign_with:
          description: "names of the secrets that sign it, the newest first: two while one replaces the other."
          type: array
          items:
            type: string
            maxLength: 64
            pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
          maxItems: 2
          default: []
    FenceRequest:
      description: "Ask that no permit may ever exist for this attempt."
      type: object
      required:
        - binding
      properties:
        binding:
          $ref: "#/components/schemas/Binding"
    Fences:
      description: "Body of POST /v1/fences; `cluster_id` and `generation` as in a poll."
      type: object
      required:
        - version
        - number
        - items
      properties:
        version:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        number:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        items:
          type: array
          items:
            $ref: "#/components/schemas/FenceRequest"
          maxItems: 1000
        cluster_id:
          type: string
          maxLength: 64
          default: ""
        generation:
          type: integer
          minimum: 0
          maximum: 9007199254740991
          default: 0
    Finish:
      description: "The engine's definite result, observed before any stop was noted."
      type: object
      required:
        - kind
        - run_id
        - attempt
        - incarnation
        - ledger
        - succeeded
        - ended_ms
      properties:
        kind:
          enum:
            - finish
        run_id:
          type: string
          maxLength: 64
        attempt:
          type: integer
          minimum: 1
          maximum: 9007199254740991
        incarnation:
          description: "the process life that reserved the attempt (not always the one that reports)."
          type: string
          maxLength: 64
        ledger:
          description: "identity of the ledger file that the report comes from."
          type: string
          maxLength: 64
        evidence:
          description: "what the ledger and the host prove, in words."
          type: string
          maxLength: 1024
          default: ""
        succeeded:
          type: boolean
        reason:
          description: >-
            None on success; else `exit` (of a command), `raised` (by a task), `remote` (as a remote engine
            says), `http` (an answer that is no 2xx), `no_answer` (none, or not all of it), `timeout`,
            `refused` (nothing was started or sent, for what it asks for), or `not_started` (nor was it then,
            since its host had no room for it or its permit was void: it is tried again in any case).
          anyOf:
            - type: string
              maxLength: 64
              pattern: "^(?!not_consumed$)"
            - type: "null"
          default: null
        exit_code:
          anyOf:
            - type: integer
              minimum: -2147483648
              exclusiveMaximum: 4294967296
            - type: "null"
          default: null
        ended_ms:
          type: integer
          minimum: -9007199254740991
          maximum: 9007199254740991
        tail:
          description: >-
            the end of the output of work that did not succeed, or of the traceback of a task, or the start of
            the answer to a webhook, at most `MAX_TAIL_BYTES` of UTF-8.
          type: string
          maxLength: 1024
          default: ""
        accepted:
          description: "the acceptance, unless an `Accept` was answered before."
          anyOf:
            - $ref: "#/components/schemas/Acceptance"
            - type: "null"
          default: null
        http_status:
          description: "of the answer to a webhook, None if there was none."
          anyOf:
            - type: integer
              minimum: 0
              maximum: 999
            - type: "null"
          default: null
        retry_after_ms:
          description: "how long the answer asked to wait, a length, at most `MAX_RETRY_AFTER_MS`."
          anyOf:
            - type: integer
              minimum: 0
              maximum: 3600000
            - type: "null"
          default: null
    Forfeit:
      description: "The same incarnation durably fenced this attempt in its ledger before consuming it."
      type: object
      required:
        - kind
        - run_id
        - attempt
        - incarnation
        - ledger
      properties:
        kind:
          enum:
            - forfeit
        run_id:
          type: string
          maxLength: 64
        attempt:
          type: integer
          minimum: 1
          maximum: 9007199254740991
        incarnation:
          description: "the process life that reserved the attempt (not always the one that reports)."
          type: string
          maxLength: 64
        ledger:
          description: "identity of the ledger file that the report comes from."
          type: string
          maxLength: 64
        evidence:
          description: "what the ledger and the host prove, in words."
          type: string
          maxLength: 1024
          default: ""
    HandOver:
      description: "This process ends as planned and leaves the work running: its next life takes it up."
      type: object
      required:
        - kind
        - run_id
        - attempt
        - incarnation
        - ledger
        - by
      properties:
        kind:
          enum:
            - hand_over
        run_id:
          type: string
          maxLength: 64
        attempt:
          type: integer
          minimum: 1
          maximum: 9007199254740991
        incarnation:
          description: "the process life that reserved the attempt (not always the one that reports)."
          type: string
          maxLength: 64
        ledger:
          description: "identity of the ledger file that the report comes from."
          type: string
          maxLength: 64
        evidence:
          description: "what the ledger and the host prove, in words."
          type: string
          maxLength: 1024
          default: ""
        by:
          description: "the life that ends; `incarnation` is the one that reserved the attempt."
          type: string
          maxLength: 64
    Held:
      description: "One attempt that the worker's ledger has a row for and whose last report was not finally answered."
      type: object
      required:
        - run_id
        - attempt
        - phase
        - observable
      properties:
        run_id:
          type: string
          maxLength: 64
        attempt:
          type: integer
          minimum: 1
          maximum: 9007199254740991
        phase:
          description: "how far its own row has come (`Phase`); `gone`: an earlier poll listed it, and it is held no more."
          type: string
          maxLength: 64
        observable:
          description: "this process can still see the work (or its recorded end)."
          type: boolean
    NotOwner:
      description: "Body of a 421: who owns, as far as this voter knows, and all admission URLs it knows."
      type: object
      required:
        - owner
        - urls
      properties:
        owner:
          anyOf:
            - type: string
            - type: "null"
        urls:
          type: array
          items:
            type: string
    OutputPiece:
      description: "A piece of an output, or nothing if there is no more (yet)."
      type: object
      required:
        - id
        - offset
        - data
        - may_grow
        - is_known
      properties:
        id:
          description: "of the question."
          type: string
          maxLength: 64
        offset:
          description: "where the piece begins; further on than asked for, if what lies between was not kept."
          type: integer
          minimum: 0
          maximum: 9007199254740991
        data:
          description: "as base64, of at most `MAX_PIECE_BYTES`."
          type: string
          maxLength: 174764
        may_grow:
          description: "the attempt may still write."
          type: boolean
        is_known:
          description: "the worker's ledger or disk knows the attempt."
          type: boolean
    OutputWanted:
      description: >-
        Somebody wants to read what an attempt of this worker wrote, from an offset on: answer it once, with a
        piece.
      type: object
      required:
        - id
        - run_id
        - attempt
        - stream
        - offset
      properties:
        id:
          description: "names the question in its answer."
          type: string
        run_id:
          type: string
        attempt:
          type: integer
        stream:
          enum:
            - err
            - out
        offset:
          type: integer
        back:
          description: "the piece that ends at the offset instead, or at the end of the output if that comes before."
          type: boolean
          default: false
    Outputs:
      description: "Body of POST /v1/outputs; `cluster_id` and `generation` as in a poll."
      type: object
      required:
        - version
        - number
        - items
      properties:
        version:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        number:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        items:
          type: array
          items:
            $ref: "#/components/schemas/OutputPiece"
          maxItems: 1000
        cluster_id:
          type: string
          maxLength: 64
          default: ""
        generation:
          type: integer
          minimum: 0
          maximum: 9007199254740991
          default: 0
    Parameter:
      description: "One parameter of a task."
      type: object
      required:
        - name
      properties:
        name:
          type: string
          maxLength: 64
        shapes:
          description: "what its value may be; None for anything."
          anyOf:
            - type: array
              items:
                enum:
                  - array
                  - boolean
                  - integer
                  - "null"
                  - number
                  - object
                  - string
              maxItems: 7
            - type: "null"
          default: null
        choices:
          description: "the only values that it takes; None for any of its shapes."
          anyOf:
            - type: array
              items:
                anyOf:
                  - type: string
                    maxLength: 1024
                  - type: integer
                    minimum: -9007199254740991
                    exclusiveMaximum: 9007199254740992
              maxItems: 100
            - type: "null"
          default: null
        required:
          description: "whether a call without it cannot be made."
          type: boolean
          default: true
    PermitRequest:
      description: "Ask for the one permit of an attempt, after it was reserved durably under `reservation`."
      type: object
      required:
        - binding
        - reservation
      properties:
        binding:
          $ref: "#/components/schemas/Binding"
        reservation:
          type: string
          maxLength: 64
    Permits:
      description: "Body of POST /v1/permits; `cluster_id` and `generation` as in a poll."
      type: object
      required:
        - version
        - number
        - items
      properties:
        version:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        number:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        items:
          type: array
          items:
            $ref: "#/components/schemas/PermitRequest"
          maxItems: 1000
        cluster_id:
          type: string
          maxLength: 64
          default: ""
        generation:
          type: integer
          minimum: 0
          maximum: 9007199254740991
          default: 0
    Places:
      description: >-
        The places of one worker. An attempt takes a place of its kind, and one of its pool if that has its
        own.
      type: object
      required:
        - other
      properties:
        other:
          description: "what all kinds share that have no places of their own."
          type: integer
          minimum: 0
          maximum: 10000
        kinds:
          description: "how many a kind has for itself."
          type: object
          propertyNames:
            maxLength: 64
          additionalProperties:
            type: integer
            minimum: 0
            maximum: 10000
          maxProperties: 64
          default: {}
        pools:
          description: >-
            how many a pool has for itself. It never gets more, and of each kind's places the other pools
            leave it so many, all but one at most.
          type: object
          propertyNames:
            maxLength: 64
          additionalProperties:
            type: integer
            minimum: 0
            maximum: 10000
          maxProperties: 100
          default: {}
    Poll:
      description: "A worker's contact: what it is, what it holds, what it has room for."
      type: object
      required:
        - version
        - incarnation
        - ledger
        - life
        - number
        - epoch
        - slots
        - held
      properties:
        version:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        incarnation:
          type: string
          maxLength: 64
        ledger:
          description: >-
            identity of its ledger, 128 random bits. Whoever shows it speaks for the attempts that this ledger
            began, so it stands in messages between worker and voters, and nowhere else.
          type: string
          maxLength: 64
        life:
          description: >-
            counts the starts of this ledger, durably: of two incarnations of one ledger the higher is the
            newer.
          type: integer
          minimum: 1
          maximum: 9007199254740991
        number:
          description: "grows with every message of this incarnation; an older one is ignored."
          type: integer
          minimum: 0
          maximum: 9007199254740991
        epoch:
          description: "of the owner that replied last, 0 before; only that owner trusts the absence of a row in `held`."
          type: integer
          minimum: 0
          maximum: 9007199254740991
        slots:
          description: "how many more attempts it would take now."
          type: integer
          minimum: 0
          maximum: 10000
        held:
          description: >-
            what it holds; if `since` is not 0, only what of that has changed since the answered poll of that
            number. A full list may go on in the next poll.
          type: array
          items:
            $ref: "#/components/schemas/Held"
          maxItems: 1000
        wait_s:
          description: "how long the owner may hold the reply back if nothing is new, at most `MAX_POLL_S`."
          type: number
          minimum: 0
          maximum: 5.0
          default: 0.0
        pools:
          description: "those that this process serves, of those that its credential is for; None for all of them."
          anyOf:
            - type: array
              items:
                type: string
                maxLength: 64
              maxItems: 100
            - type: "null"
          default: null
        cluster_id:
          description: "the cluster that this ledger belongs to: that of its first answered poll; \"\" before."
          type: string
          maxLength: 64
          default: ""
        generation:
          description: >-
            the highest one that an owner named to this ledger, 0 before the first. An owner of another
            cluster, or of an earlier generation, refuses each message (409).
          type: integer
          minimum: 0
          maximum: 9007199254740991
          default: 0
        serves:
          description: >-
            the kinds of target that this process can launch, by name: `command`, `webhook`, `task`, `remote`;
            None for all that there are.
          anyOf:
            - type: array
              items:
                type: string
                maxLength: 64
              maxItems: 64
            - type: "null"
          default: null
        tasks:
          description: "the Python functions that its program has; no other is offered to it."
          type: array
          items:
            $ref: "#/components/schemas/TaskForm"
          maxItems: 1000
          default: []
        since:
          type: integer
          minimum: 0
          maximum: 9007199254740991
          default: 0
        places:
          description: "how many it takes at once, by kind and pool; None if it tells only `slots`."
          anyOf:
            - $ref: "#/components/schemas/Places"
            - type: "null"
          default: null
        taken:
          description: "what is at work there, for `places`."
          type: array
          items:
            $ref: "#/components/schemas/Taken"
          maxItems: 1000
          default: []
        leaves:
          description: "this process ends as planned, and takes nothing more."
          type: boolean
          default: false
        extensions:
          description: "the target fields added after 0.1.0 that this worker supports, each as `KIND.FIELD`."
          type: array
          items:
            type: string
            maxLength: 64
          maxItems: 256
          default: []
    PollReply:
      description: >-
        Level-triggered: *all* open claims of this incarnation that the poll does not list, and *all* stops of
        this worker.
      type: object
      required:
        - version
        - owner
        - epoch
        - cluster_id
        - generation
        - claims
        - stops
      properties:
        version:
          type: integer
        owner:
          type: string
        epoch:
          type: integer
        cluster_id:
          type: string
        generation:
          type: integer
        claims:
          type: array
          items:
            $ref: "#/components/schemas/Claim"
        stops:
          type: array
          items:
            $ref: "#/components/schemas/Stop"
        retired:
          description: "a human attested this incarnation quiescent; it must launch nothing more."
          type: boolean
          default: false
        wanted:
          type: array
          items:
            $ref: "#/components/schemas/OutputWanted"
          default: []
        relist:
          description: "this owner does not know what earlier polls listed: the next one lists all that is held."
          type: boolean
          default: false
    Quiet:
      description: "The host proves that nothing of the work is alive, nor can begin; how it ended is not known."
      type: object
      required:
        - kind
        - run_id
        - attempt
        - incarnation
        - ledger
      properties:
        kind:
          enum:
            - quiet
        run_id:
          type: string
          maxLength: 64
        attempt:
          type: integer
          minimum: 1
          maximum: 9007199254740991
        incarnation:
          description: "the process life that reserved the attempt (not always the one that reports)."
          type: string
          maxLength: 64
        ledger:
          description: "identity of the ledger file that the report comes from."
          type: string
          maxLength: 64
        evidence:
          description: "what the ledger and the host prove, in words."
          type: string
          maxLength: 1024
          default: ""
    RemoteTarget:
      description: "A job to submit to a service that runs it and says when it is over: a remote engine."
      type: object
      required:
        - kind
        - endpoint
      additionalProperties: false
      properties:
        kind:
          enum:
            - remote
        endpoint:
          description: "where that engine is: the name of an endpoint of the schedule's namespace."
          type: string
          maxLength: 64
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
        body:
          description: "what it is told, byte for byte as UTF-8."
          type: string
          default: "{}"
        timeout_ms:
          description: "how long the job may run before it is told to stop, milliseconds, or None for no limit."
          anyOf:
            - type: integer
              minimum: 1
              maximum: 9007199254740991
            - type: "null"
          default: null
    Reports:
      description: "Body of POST /v1/reports; `cluster_id` and `generation` as in a poll."
      type: object
      required:
        - version
        - number
        - items
      properties:
        version:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        number:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        items:
          type: array
          items:
            anyOf:
              - $ref: "#/components/schemas/Accept"
              - $ref: "#/components/schemas/Finish"
              - $ref: "#/components/schemas/ConfirmStopped"
              - $ref: "#/components/schemas/Forfeit"
              - $ref: "#/components/schemas/HandOver"
              - $ref: "#/components/schemas/CannotTell"
              - $ref: "#/components/schemas/Quiet"
            discriminator:
              propertyName: kind
              mapping:
                accept: "#/components/schemas/Accept"
                finish: "#/components/schemas/Finish"
                confirm_stopped: "#/components/schemas/ConfirmStopped"
                forfeit: "#/components/schemas/Forfeit"
                hand_over: "#/components/schemas/HandOver"
                cannot_tell: "#/components/schemas/CannotTell"
                quiet: "#/components/schemas/Quiet"
          maxItems: 1000
        cluster_id:
          type: string
          maxLength: 64
          default: ""
        generation:
          type: integer
          minimum: 0
          maximum: 9007199254740991
          default: 0
    SecretName:
      description: >-
        Stands for a value that is never stored or shown: a worker reads it from its file
        `secrets/NAMESPACE/NAME`.
      type: object
      required:
        - secret
      additionalProperties: false
      properties:
        secret:
          description: "the file's name; the namespace is the schedule's own."
          type: string
          maxLength: 64
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
    Stop:
      description: "An attempt of this worker that is Cancelling: stop it, if it is alive, and report that."
      type: object
      required:
        - run_id
        - attempt
      properties:
        run_id:
          type: string
        attempt:
          type: integer
    Taken:
      description: "So many attempts of one kind and one pool are at work."
      type: object
      required:
        - kind
        - pool
        - count
      properties:
        kind:
          type: string
          maxLength: 64
        pool:
          type: string
          maxLength: 64
        count:
          type: integer
          minimum: 1
          exclusiveMaximum: 2147483648
    TaskForm:
      description: "A task of a worker's program: its name and its parameters, without the run."
      type: object
      required:
        - name
      properties:
        name:
          type: string
          maxLength: 64
        parameters:
          type: array
          items:
            $ref: "#/components/schemas/Parameter"
          maxItems: 100
          default: []
    TaskTarget:
      description: "A Python function to call, in a worker whose program has it."
      type: object
      required:
        - kind
        - task
      additionalProperties: false
      properties:
        kind:
          enum:
            - task
        task:
          description: "the name that `@task` gives to the function."
          type: string
          maxLength: 64
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
        args:
          description: "its arguments by name, as JSON."
          type: object
          default: {}
        timeout_ms:
          description: "how long it may run, milliseconds, or None for no limit."
          anyOf:
            - type: integer
              minimum: 1
              maximum: 9007199254740991
            - type: "null"
          default: null
    WebhookTarget:
      description: "An HTTP request to an endpoint."
      type: object
      required:
        - kind
        - endpoint
      additionalProperties: false
      properties:
        kind:
          enum:
            - webhook
        endpoint:
          description: "the name of an endpoint of the schedule's namespace."
          type: string
          maxLength: 64
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
        body:
          description: "sent byte for byte as UTF-8, the same on every try."
          type: string
          default: "{}"
        method:
          description: "the HTTP method; POST if omitted. A GET is sent without a body."
          enum:
            - DELETE
            - GET
            - PATCH
            - POST
            - PUT
    Problem:
      description: "RFC 9457."
      type: object
      properties:
        type:
          type: string
        title:
          type: string
        status:
          type: integer
          minimum: 400
          maximum: 599
        detail:
          description: "What, which thing, and what to do next, for a person."
          type: string
        certainty:
          description: "What became of the request. After `not_done` a repeat is safe; so it is here after `unknown`."
          enum:
            - done
            - not_done
            - unknown
      required:
        - type
        - title
        - status
        - detail
        - certainty
