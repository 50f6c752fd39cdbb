# Printed by `python -m tests.contracts.management_document`; a test compares the two.
openapi: "3.1.0"
info:
  title: "Fencepost: management"
  version: "1"
  description: >-
    What people and their programs ask of a cluster. Ask any voter: one that does not own passes the request
    on to the owner, with the caller's own bearer. Instants are texts such as `2026-03-01T00:00:00Z`. Errors
    are always application/problem+json, and say with `certainty` what became of the request: `not_done`
    changed nothing, and `unknown` is to be repeated with the same Idempotency-Key, which changes nothing
    twice. An answer may get further members; ignore what you do not know. A body and a query with an unknown
    member are refused, so that a misspelt one is no default. A credential for some namespaces gets what is in
    them: lists leave out the rest, and whatever else is named does not exist for it. The order of refusals is
    401, 421, 404 and 405 for paths, 403, 413, 429 and 503 for want of room, 400 and 415, then what the
    operation itself says; 431 comes before all.
servers: [{"url": "http://127.0.0.1:7301", "description": "The management listener of one voter."}]
paths:
  /healthz:
    get:
      operationId: healthz
      summary: "Whether the process serves"
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      responses:
        "200":
          description: "As asked."
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Healthy"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /readyz:
    get:
      operationId: readyz
      summary: "Whether the voter can do its part"
      description: "200 if so, else 503 and why not."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      responses:
        "200":
          description: "As asked."
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Ready"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503":
          description: >-
            It cannot, and why. Or: Nobody can do or answer it now (`not_done`), or the answer was lost
            (`unknown`).
          headers: {"Retry-After": {"$ref": "#/components/headers/Retry-After"}}
          content:
            application/json: {"schema": {"$ref": "#/components/schemas/NotReady"}}
            "application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}
  /metrics:
    get:
      operationId: metrics
      summary: "The asked voter's numbers, as Prometheus reads them"
      description: "docs/how-to/monitoring.md names each."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters: [{"$ref": "#/components/parameters/schedules"}]
      responses:
        "200": {"description": "As asked.", "content": {"text/plain": {"schema": {"type": "string"}}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/status:
    get:
      operationId: status
      summary: "The cluster as the asked voter sees it"
      description: "Never passed on to the owner."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      responses:
        "200":
          description: "As asked."
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/StatusForm"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/workers:
    get:
      operationId: workers
      summary: "Who polls the owner"
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      responses:
        "200":
          description: "As asked."
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/WorkersForm"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/schedules:
    get:
      operationId: list_schedules
      summary: "Schedules, by namespace and name"
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/one_schedule"
        - $ref: "#/components/parameters/match"
        - $ref: "#/components/parameters/only"
        - $ref: "#/components/parameters/recent"
        - $ref: "#/components/parameters/after"
        - $ref: "#/components/parameters/limit_of_names"
      responses:
        "200":
          description: "As asked."
          headers:
            Fencepost-Stale: {"$ref": "#/components/headers/Fencepost-Stale"}
            Fencepost-Next: {"$ref": "#/components/headers/Fencepost-Next"}
          content:
            application/json:
              schema: {"type": "array", "items": {"$ref": "#/components/schemas/ScheduleForm"}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/schedules/count:
    get:
      operationId: count_schedules
      summary: "How many schedules there are, and how many of them are disabled or in trouble"
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters: [{"$ref": "#/components/parameters/match"}]
      responses:
        "200":
          description: "As asked."
          headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/CountForm"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  "/v1/schedules/{namespace}/{name}":
    get:
      operationId: definition
      summary: "What a person would apply to get this schedule, rule or endpoint as it is stored"
      description: "With the endpoint and the calendars that it names."
      security: [{"bearer": ["operator"]}]
      parameters:
        - $ref: "#/components/parameters/its_namespace"
        - $ref: "#/components/parameters/its_name"
      responses:
        "200":
          description: "As asked."
          headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/ApplyBody"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/endpoints:
    get:
      operationId: list_endpoints
      summary: "Endpoints, by namespace and name"
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/after"
        - $ref: "#/components/parameters/limit_of_names"
      responses:
        "200":
          description: "As asked."
          headers:
            Fencepost-Stale: {"$ref": "#/components/headers/Fencepost-Stale"}
            Fencepost-Next: {"$ref": "#/components/headers/Fencepost-Next"}
          content:
            application/json:
              schema: {"type": "array", "items": {"$ref": "#/components/schemas/EndpointForm"}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/notify:
    get:
      operationId: list_rules
      summary: "Rules of notices, by namespace and name"
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/after"
        - $ref: "#/components/parameters/limit_of_names"
      responses:
        "200":
          description: "As asked."
          headers:
            Fencepost-Stale: {"$ref": "#/components/headers/Fencepost-Stale"}
            Fencepost-Next: {"$ref": "#/components/headers/Fencepost-Next"}
          content:
            application/json:
              schema: {"type": "array", "items": {"$ref": "#/components/schemas/NotifyForm"}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/deliveries:
    get:
      operationId: list_deliveries
      summary: "Webhooks that have not arrived, newest instant first"
      description: "With `state`, those in that state instead."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/endpoint"
        - $ref: "#/components/parameters/state"
        - $ref: "#/components/parameters/before"
        - $ref: "#/components/parameters/limit"
      responses:
        "200":
          description: "As asked."
          headers:
            Fencepost-Stale: {"$ref": "#/components/headers/Fencepost-Stale"}
            Fencepost-Next: {"$ref": "#/components/headers/Fencepost-Next"}
          content:
            application/json:
              schema:
                type: array
                items:
                  anyOf:
                    - $ref: "#/components/schemas/DeliveryForm"
                    - $ref: "#/components/schemas/MissedRangeForm"
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/runs:
    get:
      operationId: list_runs
      summary: "Runs and skipped instants, newest first"
      description: "Of one `worker`, a page may have fewer rows than `limit`, and still go on."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/schedule"
        - $ref: "#/components/parameters/not"
        - $ref: "#/components/parameters/state"
        - $ref: "#/components/parameters/worker_of_runs"
        - $ref: "#/components/parameters/since"
        - $ref: "#/components/parameters/until"
        - $ref: "#/components/parameters/before"
        - $ref: "#/components/parameters/limit"
      responses:
        "200":
          description: "As asked."
          headers:
            Fencepost-Stale: {"$ref": "#/components/headers/Fencepost-Stale"}
            Fencepost-Next: {"$ref": "#/components/headers/Fencepost-Next"}
          content:
            application/json:
              schema:
                type: array
                items:
                  anyOf: [{"$ref": "#/components/schemas/RunForm"}, {"$ref": "#/components/schemas/RangeForm"}]
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  "/v1/runs/{id}":
    get:
      operationId: show_run
      summary: "One run with its attempts and its trail"
      description: "409 if several runs end in these digits."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters: [{"$ref": "#/components/parameters/id"}]
      responses:
        "200":
          description: "As asked."
          headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/ShowForm"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  "/v1/runs/{id}/output":
    get:
      operationId: read_output
      summary: "A piece of what the run's command wrote"
      description: >-
        Its worker is asked: 503 while that is away, 410 once it keeps nothing of the attempt, 409 if nothing
        was launched. Read on from `next` while `may_grow` is true or `data` is not empty.
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}]
      parameters:
        - $ref: "#/components/parameters/exact_id"
        - $ref: "#/components/parameters/attempt"
        - $ref: "#/components/parameters/stream"
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/before_byte"
      responses:
        "200":
          description: "As asked."
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/OutputForm"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "410": {"$ref": "#/components/responses/Gone"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/events:
    get:
      operationId: list_events
      summary: "The trail: who changed what, newest first"
      description: "A page may have fewer rows than `limit`, and still go on."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/run_id"
        - $ref: "#/components/parameters/defined"
        - $ref: "#/components/parameters/changes"
        - $ref: "#/components/parameters/before_event"
        - $ref: "#/components/parameters/limit"
      responses:
        "200":
          description: "As asked."
          headers:
            Fencepost-Stale: {"$ref": "#/components/headers/Fencepost-Stale"}
            Fencepost-Next: {"$ref": "#/components/headers/Fencepost-Next"}
          content:
            application/json:
              schema: {"type": "array", "items": {"$ref": "#/components/schemas/EventForm"}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/unknown:
    get:
      operationId: list_unknown
      summary: "Attempts whose end nobody can confirm, by worker and incarnation"
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/worker"
        - $ref: "#/components/parameters/incarnation"
        - $ref: "#/components/parameters/after_attempt"
        - $ref: "#/components/parameters/limit"
      responses:
        "200":
          description: "As asked."
          headers:
            Fencepost-Stale: {"$ref": "#/components/headers/Fencepost-Stale"}
            Fencepost-Next: {"$ref": "#/components/headers/Fencepost-Next"}
          content:
            application/json:
              schema: {"type": "array", "items": {"$ref": "#/components/schemas/UnknownForm"}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/history:
    get:
      operationId: history
      summary: "How many instants came to each state, in spans of one length, oldest first"
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/until"
        - $ref: "#/components/parameters/span_s"
        - $ref: "#/components/parameters/limit_of_spans"
      responses:
        "200":
          description: "As asked."
          headers:
            Fencepost-Stale: {"$ref": "#/components/headers/Fencepost-Stale"}
            Fencepost-Next: {"$ref": "#/components/headers/Fencepost-Next"}
          content:
            application/json: {"schema": {"type": "array", "items": {"$ref": "#/components/schemas/SpanForm"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/next:
    get:
      operationId: next_instants
      summary: "The next instants of a schedule"
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/namespace"
        - $ref: "#/components/parameters/name"
        - $ref: "#/components/parameters/n"
        - $ref: "#/components/parameters/after_instant"
        - $ref: "#/components/parameters/explain"
      responses:
        "200":
          description: "As asked."
          headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
          content:
            application/json:
              schema:
                type: array
                items:
                  anyOf:
                    - $ref: "#/components/schemas/PlannedForm"
                    - $ref: "#/components/schemas/ExplainedForm"
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/upcoming:
    get:
      operationId: upcoming
      summary: "The schedules that fire next, soonest first, each with its next instant"
      description: "Only the owner reckons with all of them: 503 while there is none."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/until"
        - $ref: "#/components/parameters/limit_of_upcoming"
      responses:
        "200":
          description: "As asked."
          headers: {"Fencepost-Next": {"$ref": "#/components/headers/Fencepost-Next"}}
          content:
            application/json:
              schema: {"type": "array", "items": {"$ref": "#/components/schemas/UpcomingForm"}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/why:
    get:
      operationId: why
      summary: "What became of each planned instant of a span, or what is in its way"
      description: "422 for a span with more than 1000 instants."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}, {"bearer": ["viewer"]}]
      parameters:
        - $ref: "#/components/parameters/namespace"
        - $ref: "#/components/parameters/name"
        - $ref: "#/components/parameters/from"
        - $ref: "#/components/parameters/to"
      responses:
        "200":
          description: "As asked."
          headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
          content:
            application/json: {"schema": {"type": "array", "items": {"$ref": "#/components/schemas/WhyForm"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/apply:
    post:
      operationId: apply
      summary: "Create or change schedules, rules, endpoints and pools"
      description: >-
        All or none of it takes effect; what the body does not name is left alone.
        docs/reference/schedule-file.md has the range of each number; what is out of it is answered 422. A
        credential for some namespaces may name no other one (403).
      security: [{"bearer": ["operator"]}]
      parameters:
        - $ref: "#/components/parameters/dry_run"
        - $ref: "#/components/parameters/because"
        - $ref: "#/components/parameters/key_of_change"
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/ApplyBody"}}}
      responses:
        "200":
          description: Done.
          headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
          content:
            application/json:
              schema:
                anyOf: [{"$ref": "#/components/schemas/Applied"}, {"$ref": "#/components/schemas/PreviewForm"}]
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/delete:
    post:
      operationId: delete
      summary: "End the planning of a schedule or a rule"
      description: >-
        An apply of the same name brings it back. A credential for some namespaces may name no other one
        (403).
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/ScheduleName"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/ScheduleDeleted"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/enable:
    post:
      operationId: enable
      summary: "Plan a schedule again"
      description: "A credential for some namespaces may name no other one (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/EnableBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/ScheduleSwitched"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/disable:
    post:
      operationId: disable
      summary: "Plan nothing of a schedule until it is enabled"
      description: "A credential for some namespaces may name no other one (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/ScheduleName"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/ScheduleSwitched"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/trigger:
    post:
      operationId: trigger
      summary: "Run a schedule now, or have a rule send a test"
      description: "A credential for some namespaces may name no other one (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/ManualBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Triggered"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/backfill:
    post:
      operationId: backfill
      summary: "Make runs of past instants that nothing is on record of"
      description: >-
        422 for a span with more than 1000 instants. A credential for some namespaces may name no other one
        (403).
      security: [{"bearer": ["operator"]}]
      parameters:
        - $ref: "#/components/parameters/because"
        - $ref: "#/components/parameters/key_of_change"
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/BackfillBody"}}}
      responses:
        "200":
          description: Done.
          headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
          content:
            application/json:
              schema:
                anyOf:
                  - $ref: "#/components/schemas/Backfilled"
                  - $ref: "#/components/schemas/BackfillForm"
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/endpoints/delete:
    post:
      operationId: delete_endpoint
      summary: "Delete an endpoint that nothing uses"
      description: "A credential for some namespaces may name no other one (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/ScheduleName"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/EndpointDeleted"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/endpoints/enable:
    post:
      operationId: enable_endpoint
      summary: "Send to an endpoint again that said that it is gone"
      description: "A credential for some namespaces may name no other one (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/ScheduleName"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/EndpointEnabled"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/cancel:
    post:
      operationId: cancel
      summary: "Stop a run"
      description: "It is Cancelling until its worker confirms the stop."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/CancelBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/RunMoved"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/rerun:
    post:
      operationId: rerun
      summary: "Run an occurrence of a command once more"
      description: "409 while anything of it is uncertain."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/RerunBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/RunMoved"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/redeliver:
    post:
      operationId: redeliver
      summary: "Send webhooks once more that have ended or were missed"
      security: [{"bearer": ["operator"]}]
      parameters:
        - $ref: "#/components/parameters/because"
        - $ref: "#/components/parameters/key_of_change"
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/RedeliverBody"}}}
      responses:
        "200":
          description: Done.
          headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
          content:
            application/json:
              schema:
                anyOf:
                  - $ref: "#/components/schemas/Redelivered"
                  - $ref: "#/components/schemas/RedeliveryForm"
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/freeze:
    post:
      operationId: freeze
      summary: "Start nothing new in the whole cluster"
      description: "This takes a credential for all namespaces (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/EmptyBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Frozen"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/unfreeze:
    post:
      operationId: unfreeze
      summary: "Let the cluster start work again"
      description: "This takes a credential for all namespaces (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/EmptyBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Frozen"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/drain:
    post:
      operationId: drain
      summary: "Give a worker no more work"
      description: "This takes a credential for all namespaces (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/WorkerBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Drained"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/undrain:
    post:
      operationId: undrain
      summary: "Give a worker work again"
      description: "This takes a credential for all namespaces (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/WorkerBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Drained"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/clock/accept:
    post:
      operationId: accept_clock
      summary: "Go on by the clocks as they are after a jump"
      description: "This takes a credential for all namespaces (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/EmptyBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Decided"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/backup:
    get:
      operationId: copy_tables
      summary: "A copy of the asked voter's own tables, to make a backup of"
      description: >-
        Never passed on to the owner. An SQLite database whose tables may differ between versions of this
        program; `fencepost backup` makes a file of it that any program reads (docs/how-to/backup.md).
        Everything that people wrote into schedules is in it. This takes a credential for all namespaces
        (403).
      security: [{"bearer": ["operator"]}]
      responses:
        "200":
          description: "As asked."
          headers:
            Fencepost-Stale: {"$ref": "#/components/headers/Fencepost-Stale"}
            Fencepost-Voter: {"$ref": "#/components/headers/Fencepost-Voter"}
            Repr-Digest: {"$ref": "#/components/headers/Repr-Digest"}
          content: {"application/vnd.sqlite3": {}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
    post:
      operationId: note_backup
      summary: "Say that a backup was taken and checked"
      description: >-
        It goes on the trail; `status` and the metrics tell how old the newest one is. This takes a credential
        for all namespaces (403).
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/BackupBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Decided"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/voters/replace:
    post:
      operationId: replace_voter
      summary: "Let a new disk speak for a voter"
      description: "A repeat with any key is answered as done. This takes a credential for all namespaces (403)."
      security: [{"bearer": ["operator"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/ReplaceBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Replaced"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/attest:
    post:
      operationId: attest
      summary: "State that nothing of an uncertain attempt is alive"
      description: "docs/recovery.md says what to make sure of first."
      security: [{"bearer": ["recovery"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/AttestBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Attested"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/attest/incarnation:
    post:
      operationId: attest_incarnation
      summary: "State that nothing of a lost worker process is alive"
      description: "This takes a credential for all namespaces (403)."
      security: [{"bearer": ["recovery"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/AttestIncarnationBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/IncarnationAttested"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/credentials:
    get:
      operationId: list_credentials
      summary: "Credentials, by name: whose they are and what they are for, never a value"
      description: "This takes a credential for all namespaces (403)."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}]
      responses:
        "200":
          description: "As asked."
          content:
            application/json:
              schema: {"type": "array", "items": {"$ref": "#/components/schemas/CredentialForm"}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/credentials/add:
    post:
      operationId: add_credential
      summary: "Make a credential that a host may take up"
      description: >-
        An operator adds operators, viewers and workers; recovery staff add recovery staff (403). This takes a
        credential for all namespaces (403).
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/AddCredentialBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Invited"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/credentials/rotate:
    post:
      operationId: rotate_credential
      summary: "Invite a host to take up a new value of a credential"
      description: "The present value goes on for a day after that. This takes a credential for all namespaces (403)."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/RotateCredentialBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Invited"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/credentials/revoke:
    post:
      operationId: revoke_credential
      summary: "End a credential at once"
      description: "This takes a credential for all namespaces (403)."
      security: [{"bearer": ["operator"]}, {"bearer": ["recovery"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/RevokeCredentialBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Revoked"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
  /v1/join:
    post:
      operationId: join
      summary: "Take a credential up, as a new host"
      description: >-
        The bearer is the invitation. The admission listener answers this as well, since other hosts reach
        that.
      security: [{"bearer": ["invited"]}]
      parameters: [{"$ref": "#/components/parameters/because"}, {"$ref": "#/components/parameters/key"}]
      requestBody:
        description: "At most 1048576 bytes."
        required: true
        content: {"application/json": {"schema": {"$ref": "#/components/schemas/JoinBody"}}}
      responses:
        "200":
          description: Done.
          content: {"application/json": {"schema": {"$ref": "#/components/schemas/Joined"}}}
        "400": {"$ref": "#/components/responses/BadRequest"}
        "401": {"$ref": "#/components/responses/Unauthorized"}
        "403": {"$ref": "#/components/responses/Forbidden"}
        "404": {"$ref": "#/components/responses/NotFound"}
        "408": {"$ref": "#/components/responses/Timeout"}
        "409": {"$ref": "#/components/responses/Conflict"}
        "413": {"$ref": "#/components/responses/TooLarge"}
        "415": {"$ref": "#/components/responses/UnsupportedMediaType"}
        "421": {"$ref": "#/components/responses/Misdirected"}
        "422": {"$ref": "#/components/responses/Unprocessable"}
        "429": {"$ref": "#/components/responses/TooManyRequests"}
        "431": {"$ref": "#/components/responses/HeadersTooLarge"}
        "500": {"$ref": "#/components/responses/Failed"}
        "503": {"$ref": "#/components/responses/Unavailable"}
components:
  securitySchemes:
    bearer: {"type": "http", "scheme": "bearer", "description": "A credential of one of the roles listed."}
  parameters:
    id:
      name: id
      in: path
      required: true
      description: >-
        The run's id, at least its last 8 digits, or NAMESPACE/NAME (with `%2F`) for that schedule's latest
        run.
      schema: {"type": "string"}
    exact_id:
      name: id
      in: path
      required: true
      description: "The run's id."
      schema: {"type": "string"}
    its_namespace:
      name: namespace
      in: path
      required: true
      description: "Of the schedule, rule or endpoint."
      schema: {"type": "string"}
    its_name:
      name: name
      in: path
      required: true
      description: "Of the schedule, rule or endpoint."
      schema: {"type": "string"}
    after:
      name: after
      in: query
      required: false
      description: "Where the list goes on: what `Fencepost-Next` of the page before said."
      schema: {"type": "string", "pattern": "^[^/]+/[^/]+$"}
    after_attempt:
      name: after
      in: query
      required: false
      description: "Where the list goes on: what `Fencepost-Next` of the page before said."
      schema: {"type": "string"}
    after_instant:
      name: after
      in: query
      required: false
      description: >-
        An instant in RFC 3339, in UTC unless it says otherwise: strictly after it; without it, after now and
        what is planned.
      schema: {"type": "string"}
    attempt:
      name: attempt
      in: query
      required: false
      description: "The attempt's number; without it, the newest one that was launched."
      schema: {"type": "integer", "minimum": 1, "maximum": 1000}
    before:
      name: before
      in: query
      required: false
      description: "Where the list goes on: what `Fencepost-Next` of the page before said."
      schema: {"type": "string"}
    before_byte:
      name: before
      in: query
      required: false
      description: >-
        The piece that ends before this byte, instead of the one that begins at `offset`; the last one, if the
        number is beyond the end.
      schema: {"type": "integer", "minimum": 0, "maximum": 999999999999999}
    because:
      name: because
      in: query
      required: false
      description: "Why this is wanted, in somebody's own words; it goes into the trail."
      schema: {"type": "string", "minLength": 1, "maxLength": 500}
    changes:
      name: changes
      in: query
      required: false
      description: >-
        Only what somebody asked for, and who came to own. What one change has left stays together, so that a
        page may have more rows than `limit`.
      schema: {"type": "boolean", "default": false}
    before_event:
      name: before
      in: query
      required: false
      description: "Where the list goes on: what `Fencepost-Next` of the page before said. Or a revision: what is older."
      schema: {"type": "string"}
    dry_run:
      name: dry_run
      in: query
      required: false
      description: "Only say what would change."
      schema: {"type": "boolean", "default": false}
    defined:
      name: schedule
      in: query
      required: false
      description: "NAMESPACE/NAME: only what changed the definition of this schedule."
      schema: {"type": "string", "pattern": "^[^/]+/[^/]+$"}
    endpoint:
      name: endpoint
      in: query
      required: false
      description: "NAMESPACE/NAME: only what goes there."
      schema: {"type": "string", "pattern": "^[^/]+/[^/]+$"}
    explain:
      name: explain
      in: query
      required: false
      description: "Name skipped instants too, and the rule that decided on each."
      schema: {"type": "boolean", "default": false}
    from:
      name: from
      in: query
      required: false
      description: >-
        An instant in RFC 3339, in UTC unless it says otherwise: the first one. Without it, the day before
        `to`.
      schema: {"type": "string"}
    incarnation:
      name: incarnation
      in: query
      required: false
      description: "Only what this life of a worker left."
      schema: {"type": "string"}
    limit:
      name: limit
      in: query
      required: false
      description: "The most rows of this page."
      schema: {"type": "integer", "minimum": 1, "maximum": 1000, "default": 50}
    limit_of_names:
      name: limit
      in: query
      required: false
      description: "The most rows of this page."
      schema: {"type": "integer", "minimum": 1, "maximum": 1000, "default": 1000}
    limit_of_upcoming:
      name: limit
      in: query
      required: false
      description: "The most rows."
      schema: {"type": "integer", "minimum": 1, "maximum": 200, "default": 50}
    limit_of_spans:
      name: limit
      in: query
      required: false
      description: "How many spans."
      schema: {"type": "integer", "minimum": 1, "maximum": 200, "default": 72}
    match:
      name: match
      in: query
      required: false
      description: "A part of NAMESPACE/NAME."
      schema: {"type": "string"}
    "n":
      name: "n"
      in: query
      required: false
      description: "How many instants."
      schema: {"type": "integer", "minimum": 1, "maximum": 1000, "default": 20}
    name:
      name: name
      in: query
      required: true
      description: "Of the schedule."
      schema: {"type": "string", "minLength": 1}
    namespace:
      name: namespace
      in: query
      required: true
      description: "Of the schedule."
      schema: {"type": "string", "minLength": 1}
    not:
      name: not
      in: query
      required: false
      description: "NAMESPACE/NAME, several with commas between: schedules that are left out."
      schema: {"type": "string"}
    offset:
      name: offset
      in: query
      required: false
      description: "From which byte on."
      schema: {"type": "integer", "minimum": 0, "maximum": 999999999999999, "default": 0}
    one_schedule:
      name: schedule
      in: query
      required: false
      description: "NAMESPACE/NAME: this one alone."
      schema: {"type": "string", "pattern": "^[^/]+/[^/]+$"}
    only:
      name: only
      in: query
      required: false
      description: "Those that plan nothing, or those that no success has followed some trouble of."
      schema: {"enum": ["disabled", "troubled"]}
    recent:
      name: recent
      in: query
      required: false
      description: "Of how many of its newest planned instants each schedule says what came of them."
      schema: {"type": "integer", "minimum": 0, "maximum": 50, "default": 0}
    run_id:
      name: run_id
      in: query
      required: false
      description: "Only what concerns this run."
      schema: {"type": "string"}
    schedule:
      name: schedule
      in: query
      required: false
      description: "NAMESPACE/NAME: only runs of this schedule."
      schema: {"type": "string", "pattern": "^[^/]+/[^/]+$"}
    schedules:
      name: schedules
      in: query
      required: false
      description: "How many schedules have series of their own, those in trouble first."
      schema: {"type": "integer", "minimum": 0, "maximum": 10000, "default": 1000}
    since:
      name: since
      in: query
      required: false
      description: "An instant in RFC 3339, in UTC unless it says otherwise: older ones are left out."
      schema: {"type": "string"}
    span_s:
      name: span_s
      in: query
      required: false
      description: "How long each span is, in seconds."
      schema: {"type": "integer", "minimum": 1, "maximum": 86400, "default": 600}
    state:
      name: state
      in: query
      required: false
      description: "Only what is in this state."
      schema:
        enum:
          - Pending
          - Active
          - Cancelling
          - Unknown
          - Succeeded
          - Failed
          - Cancelled
          - Quiesced
          - Skipped
    stream:
      name: stream
      in: query
      required: false
      description: "Standard output, or standard error."
      schema: {"enum": ["out", "err"], "default": "out"}
    to:
      name: to
      in: query
      required: true
      description: "An instant in RFC 3339, in UTC unless it says otherwise: the last one."
      schema: {"type": "string"}
    until:
      name: until
      in: query
      required: false
      description: >-
        An instant in RFC 3339, in UTC unless it says otherwise: the end of what is told; later instants are
        left out.
      schema: {"type": "string"}
    worker_of_runs:
      name: worker
      in: query
      required: false
      description: "Only runs of which this worker had an attempt."
      schema: {"type": "string"}
    worker:
      name: worker
      in: query
      required: false
      description: "Only what this worker left."
      schema: {"type": "string"}
    key:
      name: Idempotency-Key
      in: header
      required: true
      description: >-
        A fresh UUIDv7 for each change, in lower case, minted at most an hour ahead and less than 7 days ago.
        A repeat with the same key and the same request changes nothing, and gets the first answer again.
        docs/reference/authentication.md makes one in a shell.
      schema:
        type: string
        pattern: "^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$"
    key_of_change:
      name: Idempotency-Key
      in: header
      required: false
      description: >-
        A fresh UUIDv7 for each change, in lower case, minted at most an hour ahead and less than 7 days ago.
        A repeat with the same key and the same request changes nothing, and gets the first answer again.
        docs/reference/authentication.md makes one in a shell. With `dry_run` nothing changes, and no key is
        needed.
      schema:
        type: string
        pattern: "^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$"
  headers:
    Fencepost-Stale:
      description: "The owner could not be asked. This is what the asked voter had on record up to that log entry."
      schema: {"type": "integer", "minimum": 0}
    Fencepost-Next:
      description: "The list goes on: ask for this as `before` or `after`, as the operation has it."
      schema: {"type": "string"}
    Fencepost-Voter: {"description": "The voter whose tables these are.", "schema": {"type": "string"}}
    Repr-Digest:
      description: "`sha-256=:BASE64:`, of the whole file (RFC 9530)."
      schema: {"type": "string"}
    Retry-After:
      description: "Whole seconds to wait before the next request."
      schema: {"type": "integer", "minimum": 0}
    WWW-Authenticate: {"description": "Always Bearer.", "schema": {"type": "string"}}
  responses:
    BadRequest:
      description: "The query, the body or the Idempotency-Key is not valid; `detail` says where."
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    Unauthorized:
      description: "Not exactly one valid bearer; the same answer whatever was wrong with it."
      headers: {"WWW-Authenticate": {"$ref": "#/components/headers/WWW-Authenticate"}}
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    Forbidden:
      description: "The credential may not do this, or a page of somebody else had a browser ask."
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    NotFound:
      description: "There is no such thing, or the credential is not for its namespace."
      headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    Timeout:
      description: "The body did not come in time."
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    Conflict:
      description: "Not as things stand now; `detail` says what is in the way."
      headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    Gone:
      description: "Nothing of it is kept any more."
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    TooLarge:
      description: "The body is longer than the limit, or holds more than one command can."
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    UnsupportedMediaType:
      description: "The body is no JSON by its Content-Type."
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    Misdirected:
      description: "The voter does not know the name in Host; docs/reference/authentication.md says how to tell it."
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    Unprocessable:
      description: "It could not be meant, whatever the state of things; `detail` says what to correct."
      headers: {"Fencepost-Stale": {"$ref": "#/components/headers/Fencepost-Stale"}}
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    TooManyRequests:
      description: "This credential asks too often, or the owner has too much waiting."
      headers: {"Retry-After": {"$ref": "#/components/headers/Retry-After"}}
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    HeadersTooLarge:
      description: "A header field or the request line is too long."
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    Failed:
      description: "A fault of this voter; its log has more."
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    Unavailable:
      description: "Nobody can do or answer it now (`not_done`), or the answer was lost (`unknown`)."
      headers: {"Retry-After": {"$ref": "#/components/headers/Retry-After"}}
      content: {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
  schemas:
    AddCredentialBody:
      description: "Body of POST /v1/credentials/add."
      type: object
      required: ["name", "role", "invitation"]
      additionalProperties: false
      properties:
        name: {"type": "string"}
        role: {"type": "string"}
        invitation:
          description: "hex sha256 of the secret that one host may take it up with."
          type: string
          pattern: "^[0-9a-f]{64}$"
        namespaces: {"type": ["array", "null"], "items": {"type": "string"}, "default": null}
        pools: {"type": ["array", "null"], "items": {"type": "string"}, "default": null}
    Applied:
      description: "What an apply did; of pools and endpoints it names those that changed."
      type: object
      required: ["again", "pools", "endpoints", "schedules"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        pools: {"type": "array", "items": {"type": "string"}}
        endpoints: {"type": "array", "items": {"type": "string"}}
        schedules: {"type": "array", "items": {"$ref": "#/components/schemas/AppliedSchedule"}}
        warnings:
          description: "calls that workers could not make now, or not all of them."
          type: array
          items: {"type": "string"}
    AppliedSchedule:
      description: "What an apply did to one schedule or rule."
      type: object
      required: ["namespace", "name", "schedule_id", "outcome"]
      properties:
        namespace: {"type": "string"}
        name: {"type": "string"}
        schedule_id: {"type": "string"}
        outcome: {"enum": ["changed", "created", "revived", "unchanged"]}
    ApplyBody:
      description: "Body of POST /v1/apply: all or none of it takes effect; what it does not name is left alone."
      type: object
      additionalProperties: false
      properties:
        pools:
          type: array
          items: {"$ref": "#/components/schemas/PoolBody"}
          maxItems: 100
          default: []
        schedules:
          type: array
          items: {"$ref": "#/components/schemas/ScheduleBody"}
          maxItems: 1000
          default: []
        endpoints:
          type: array
          items: {"$ref": "#/components/schemas/EndpointBody"}
          maxItems: 1000
          default: []
        notify:
          type: array
          items: {"$ref": "#/components/schemas/NotifyBody"}
          maxItems: 100
          default: []
        calendars:
          description: "a schedule keeps what it excludes as it is here; only applying it again changes that."
          type: array
          items: {"$ref": "#/components/schemas/CalendarBody"}
          maxItems: 100
          default: []
    AttemptForm:
      description: "One attempt as `runs` lists it."
      type: object
      required:
        - "n"
        - state
        - worker
        - incarnation
        - epoch
        - permit
        - execution_id
        - started_at
        - ended_at
        - exit_code
        - http_status
      properties:
        "n": {"type": "integer"}
        state: {"type": "string"}
        worker: {"type": "string"}
        incarnation: {"type": "string"}
        epoch: {"type": "integer"}
        permit: {"description": "the fencing token, or null without a permit.", "type": ["integer", "null"]}
        execution_id: {"type": ["string", "null"]}
        started_at: {"type": ["string", "null"]}
        ended_at: {"type": ["string", "null"]}
        exit_code: {"description": "of a command.", "type": ["integer", "null"]}
        http_status: {"description": "of the answer to a delivery.", "type": ["integer", "null"]}
    AttemptInFull:
      description: "One attempt as `show` lists it."
      type: object
      required:
        - "n"
        - state
        - worker
        - incarnation
        - epoch
        - permit
        - execution_id
        - started_at
        - ended_at
        - exit_code
        - http_status
        - reason
        - unresolved
        - released
        - claimed_at
        - admitted_at
        - tail
        - evidence
        - row_revision
      properties:
        "n": {"type": "integer"}
        state: {"type": "string"}
        worker: {"type": "string"}
        incarnation: {"type": "string"}
        epoch: {"type": "integer"}
        permit: {"description": "the fencing token, or null without a permit.", "type": ["integer", "null"]}
        execution_id: {"type": ["string", "null"]}
        started_at: {"type": ["string", "null"]}
        ended_at: {"type": ["string", "null"]}
        exit_code: {"description": "of a command.", "type": ["integer", "null"]}
        http_status: {"description": "of the answer to a delivery.", "type": ["integer", "null"]}
        reason: {"description": "why it is in its state, snake_case.", "type": ["string", "null"]}
        unresolved: {"description": "Cancelling, and its worker is lost or cannot tell.", "type": "boolean"}
        released:
          description: "its outcome is unknown, and it holds nothing (on_unknown = release)."
          type: boolean
        claimed_at: {"description": "when it was bound to its worker.", "type": "string"}
        admitted_at: {"description": "when its permit was committed.", "type": ["string", "null"]}
        tail: {"description": "the end of its output, for work that did not succeed.", "type": "string"}
        evidence: {"description": "what was said of it and changed nothing.", "type": "string"}
        row_revision:
          description: "what an attestation must name, so that nobody attests what they did not read."
          type: integer
    AttestBody:
      description: "Body of POST /v1/attest: a named human's statement, with evidence, about what that human read."
      type: object
      required: ["run_id", "attempt", "attester", "statement", "evidence", "row_revision"]
      additionalProperties: false
      properties:
        run_id: {"type": "string", "maxLength": 64, "minLength": 1}
        attempt: {"description": "the attempt's n.", "type": "integer", "minimum": 1, "maximum": 2147483647}
        attester: {"type": "string", "maxLength": 1024, "minLength": 1}
        statement: {"type": "string", "maxLength": 1024, "minLength": 1}
        evidence: {"type": "string", "maxLength": 1024, "minLength": 1}
        row_revision:
          description: "`row_revision` of that attempt as `GET /v1/runs/{id}` showed it."
          type: integer
          minimum: 0
          maximum: 9007199254740992
        despite_evidence:
          description: "why the statement holds although the last word heard says that the work lives."
          type: ["string", "null"]
          maxLength: 1024
          minLength: 1
          default: null
    AttestIncarnationBody:
      description: >-
        Body of POST /v1/attest/incarnation: one statement about all that one lost process life left
        uncertain.
      type: object
      required: ["worker", "incarnation", "attester", "statement", "evidence", "attempts"]
      additionalProperties: false
      properties:
        worker: {"type": "string", "maxLength": 64, "minLength": 1}
        incarnation: {"type": "string", "maxLength": 64, "minLength": 1}
        attester: {"type": "string", "maxLength": 1024, "minLength": 1}
        statement: {"type": "string", "maxLength": 1024, "minLength": 1}
        evidence: {"type": "string", "maxLength": 1024, "minLength": 1}
        attempts:
          description: "exactly what `GET /v1/unknown?worker=…&incarnation=…` listed; anything else is refused."
          type: array
          items: {"$ref": "#/components/schemas/AttestedBody"}
          maxItems: 1000
        despite_evidence:
          description: "why the statement holds although the last word heard says that some of it lives."
          type: ["string", "null"]
          maxLength: 1024
          minLength: 1
          default: null
    Attested:
      description: "An attempt is over by a human's word, and what its run became."
      type: object
      required: ["again", "run_id", "attempt", "state", "run_state", "attesting_does_not"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        run_id: {"type": "string"}
        attempt: {"type": "integer"}
        state: {"enum": ["Quiesced"]}
        run_state: {"type": "string"}
        attesting_does_not:
          description: "what nobody should conclude from it."
          type: array
          items: {"type": "string"}
    AttestedAttempt:
      description: "An attempt that is over by a human's word, and what its run became."
      type: object
      required: ["run_id", "attempt", "state", "run_state"]
      properties:
        run_id: {"type": "string"}
        attempt: {"type": "integer"}
        state: {"enum": ["Quiesced"]}
        run_state: {"type": "string"}
    AttestedBody:
      description: "One attempt that a statement covers, as `GET /v1/unknown` showed it."
      type: object
      required: ["run_id", "attempt", "row_revision"]
      additionalProperties: false
      properties:
        run_id: {"type": "string", "maxLength": 64, "minLength": 1}
        attempt: {"type": "integer", "minimum": 1, "maximum": 2147483647}
        row_revision: {"type": "integer", "minimum": 0, "maximum": 9007199254740992}
    BackfillBody:
      description: "Body of POST /v1/backfill."
      type: object
      required: ["namespace", "name", "from", "to"]
      additionalProperties: false
      properties:
        namespace: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        name: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        from:
          description: "the first instant that may get a run, RFC 3339, UTC unless it says otherwise."
          type: string
        to: {"description": "the last one.", "type": "string"}
        dry_run: {"description": "only say what would become of each.", "type": "boolean", "default": false}
    BackfillForm:
      description: "What a backfill would do; `dry_run` writes nothing."
      type: object
      required: ["dry_run", "creates", "left"]
      properties:
        dry_run: {"enum": [true]}
        creates:
          description: "the instants that would get a run, oldest first."
          type: array
          items: {"type": "string"}
        left: {"type": "array", "items": {"$ref": "#/components/schemas/LeftForm"}}
    Backfilled:
      description: "The runs that were made, and the instants that were left alone."
      type: object
      required: ["again", "schedule_id", "runs", "left"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        schedule_id: {"type": "string"}
        runs: {"type": "array", "items": {"type": "string"}}
        left: {"type": "array", "items": {"$ref": "#/components/schemas/LeftForm"}}
    BackupBody:
      description: "Body of POST /v1/backup."
      type: object
      required: ["voter", "applied_index"]
      additionalProperties: false
      properties:
        voter:
          description: "whose tables are in the backup."
          type: string
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
        applied_index: {"description": "the last log entry that they hold.", "type": "integer", "minimum": 1}
    BlockedForm:
      description: "What keeps a schedule from running until somebody resolves it."
      type: object
      required: ["why", "run_id", "says"]
      properties:
        why:
          description: >-
            `blocked` by a run whose end nobody can confirm, `no_task` if no worker can make its call, or what
            the schedule or the cluster is.
          enum: ["blocked", "deleted", "disabled", "frozen", "no_task", "shadow"]
        run_id: {"description": "that run; null for the others.", "type": ["string", "null"]}
        says: {"description": "the same in words, with the command that resolves it.", "type": "string"}
    CalendarBody:
      description: "Dates and ranges of dates (`2026-12-24..2027-01-01`) that the schedules of the same body may name."
      type: object
      required: ["name", "dates"]
      additionalProperties: false
      properties:
        name: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        dates: {"type": "array", "items": {"type": "string"}}
    CalendarSize:
      description: "A calendar that `exclude` names, and how many dates it holds."
      type: object
      required: ["name", "dates"]
      properties: {"name": {"type": "string"}, "dates": {"type": "integer"}}
    CallerForm:
      description: "Whose credential the request carried; `namespaces` is null if it is for all."
      type: object
      required: ["name", "role", "namespaces"]
      properties:
        name: {"type": "string"}
        role: {"type": "string"}
        namespaces: {"type": ["array", "null"], "items": {"type": "string"}}
    CancelBody:
      description: "Body of POST /v1/cancel."
      type: object
      required: ["run_id"]
      additionalProperties: false
      properties: {"run_id": {"type": "string", "maxLength": 64, "minLength": 1}}
    CatchUpBody:
      description: "What becomes of an occurrence that is more than a minute late."
      type: object
      additionalProperties: false
      properties:
        window_s: {"description": "how late it may still run.", "type": "integer", "default": 3600}
        policy: {"enum": ["all", "latest", "none"], "default": "latest"}
        limit: {"description": "of how many at most, under `all`.", "type": "integer", "default": 100}
    CommandTarget:
      description: "A command to run on the worker's host; argv is never passed through a shell."
      type: object
      required: ["argv", "env", "cwd", "timeout_ms", "user", "umask", "nofile", "memory_mib", "cpu_s"]
      additionalProperties: false
      properties:
        kind: {"enum": ["command"]}
        argv:
          description: "program and arguments, at least the program."
          type: array
          items: {"type": "string"}
          minItems: 1
        env:
          description: "variables added to PATH, HOME, LANG, TZ and FENCEPOST_*."
          type: object
          additionalProperties: {"anyOf": [{"type": "string"}, {"$ref": "#/components/schemas/SecretName"}]}
        cwd: {"description": "working directory, or null for the worker's own.", "type": ["string", "null"]}
        timeout_ms:
          description: "how long it may run, milliseconds, or null for no limit."
          type: ["integer", "null"]
          minimum: 1
          maximum: 9007199254740991
        user:
          description: "whom it runs as, or null for the worker's own user; the worker allows those that its file names."
          type: ["string", "null"]
          maxLength: 64
          minLength: 1
        umask:
          description: "what its files are not open to, octal, or null for the worker's own."
          type: ["string", "null"]
          pattern: "^[0-7]{3}$"
        nofile:
          description: "how many files one of its processes may have open, or null for as many as the worker was given."
          type: ["integer", "null"]
          minimum: 1
          maximum: 9007199254740991
        memory_mib:
          description: "how much address space one of its processes may have, or null for no limit."
          type: ["integer", "null"]
          minimum: 1
          maximum: 1073741824
        cpu_s:
          description: "how many seconds of CPU one of its processes may use, or null for no limit."
          type: ["integer", "null"]
          minimum: 1
          maximum: 1073741824
    CountForm:
      description: >-
        How many schedules there are, and of them those that are disabled, and those that no success has
        followed some trouble of.
      type: object
      required: ["schedules", "disabled", "troubled"]
      properties:
        schedules: {"type": "integer"}
        disabled: {"type": "integer"}
        troubled: {"type": "integer"}
    CredentialForm:
      description: "One credential as `credentials` lists it."
      type: object
      required:
        - name
        - role
        - namespaces
        - pools
        - added
        - by
        - joined
        - older_until
        - invitation
        - invited_until
        - open_attempts
      properties:
        name: {"type": "string"}
        role: {"type": "string"}
        namespaces:
          description: "those that it may touch; null for all."
          type: ["array", "null"]
          items: {"type": "string"}
        pools:
          description: "those that a worker may execute; null for all."
          type: ["array", "null"]
          items: {"type": "string"}
        added:
          description: "since when there is one; null where it stands in the voters' files."
          type: ["string", "null"]
        by: {"description": "which principal added it; null likewise.", "type": ["string", "null"]}
        joined:
          description: "when its present value was taken up; null if nobody has it yet, and where it stands in the files."
          type: ["string", "null"]
        older_until:
          description: "until when the value before goes on as well; null if there is none."
          type: ["string", "null"]
        invitation:
          description: >-
            `open` until the instant in `invited_until`; `ended` without anybody; `used`; `contested`: a
            second host came with it. Null where it stands in the files.
          anyOf: [{"enum": ["contested", "ended", "open", "used"]}, {"type": "null"}]
        invited_until: {"type": ["string", "null"]}
        open_attempts:
          description: "those of its worker that have not ended; null for other roles."
          type: ["integer", "null"]
    Decided:
      description: "The change is made."
      type: object
      required: ["again"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
    DeliveryForm:
      description: "One delivery as `deliveries` lists it."
      type: object
      required:
        - namespace
        - schedule
        - endpoint
        - scheduled_for
        - scheduled_until
        - count
        - run_id
        - state
        - reason
        - tries
        - last_answer
        - next_try
        - deadline
      properties:
        namespace: {"type": "string"}
        schedule: {"type": "string"}
        endpoint: {"type": ["string", "null"]}
        scheduled_for:
          description: "its instant; when it was triggered, for a triggered one."
          type: string
        scheduled_until: {"type": "null"}
        count: {"enum": [1]}
        run_id: {"type": "string"}
        state: {"type": "string"}
        reason: {"type": ["string", "null"]}
        tries: {"description": "how often it was sent, or may have been.", "type": "integer"}
        last_answer:
          description: "how the last try ended: `HTTP 503`, or why there is no answer; null before the first end."
          type: ["string", "null"]
        next_try:
          description: >-
            not before this instant, while it waits; null too if there is none: its endpoint is off, or its
            deadline comes first.
          type: ["string", "null"]
        deadline: {"description": "until when it is tried.", "type": "string"}
    Drained:
      description: "Whether the worker is given work."
      type: object
      required: ["again", "worker", "drained", "unchanged", "open_attempts", "unknown"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        worker: {"type": "string"}
        drained: {"type": "boolean"}
        unchanged: {"description": "it was so before.", "type": "boolean"}
        open_attempts: {"description": "those that it still has.", "type": "integer"}
        unknown: {"description": "how many of them are Unknown.", "type": "integer"}
    EmptyBody:
      description: "Body of POST /v1/freeze, /v1/unfreeze and /v1/clock/accept: an object without anything in it."
      type: object
      additionalProperties: false
      properties: {}
    EnableBody:
      description: "Body of POST /v1/enable."
      type: object
      required: ["namespace", "name"]
      additionalProperties: false
      properties:
        namespace: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        name: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        catch_up:
          description: "what was due while it was disabled is looked at as after a time without an owner."
          type: boolean
          default: false
    EndpointBody:
      description: "Where webhooks and remote jobs of a namespace go."
      type: object
      required: ["namespace", "name", "url", "sign_with"]
      additionalProperties: false
      properties:
        namespace: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        name: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        url:
          description: "as it is sent to, or the name of a secret that holds it."
          anyOf: [{"type": "string"}, {"$ref": "#/components/schemas/SecretName"}]
        sign_with:
          description: >-
            names of the secrets that sign, the newest first; `[]` has to be written to send without a
            signature.
          type: array
          items: {"type": "string", "maxLength": 64, "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
          maxItems: 2
        headers:
          description: "sent beside those that are ours."
          type: object
          additionalProperties: {"anyOf": [{"type": "string"}, {"$ref": "#/components/schemas/SecretName"}]}
          default: {}
        timeout_ms:
          description: "the limit of one try, from before the connection to the end of the answer."
          type: integer
          default: 30000
        places:
          description: "how many tries of it may be under way at once."
          type: integer
          default: 10
    EndpointDeleted:
      description: "The endpoint is gone."
      type: object
      required: ["again", "endpoint"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        endpoint: {"type": "string"}
    EndpointEnabled:
      description: "The endpoint is sent to again."
      type: object
      required: ["again", "endpoint", "was_off"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        endpoint: {"type": "string"}
        was_off: {"description": "it had said that it is gone.", "type": "boolean"}
    EndpointForm:
      description: >-
        One endpoint as `endpoints` lists it; a secret is shown by its name alone, and of headers the names
        alone.
      type: object
      required:
        - namespace
        - name
        - url
        - headers
        - sign_with
        - timeout_ms
        - places
        - state
        - failures
        - http_status
        - under_way
        - waiting
        - next_try
        - says
        - used
        - row_revision
      properties:
        namespace: {"type": "string"}
        name: {"type": "string"}
        url:
          description: >-
            of an address only the host, since many hold a secret further on; `show NS/NAME` of a schedule has
            all of it.
          anyOf: [{"type": "string"}, {"$ref": "#/components/schemas/SecretName"}]
        headers: {"type": "array", "items": {"type": "string"}}
        sign_with: {"type": "array", "items": {"type": "string"}}
        timeout_ms: {"type": "integer"}
        places: {"type": "integer"}
        state:
          description: "`well`, `failing` (one run a minute tries it) or `off` (it said that it is gone)."
          enum: ["failing", "off", "well"]
        failures: {"description": "tries in a row that failed, lost ones aside.", "type": "integer"}
        http_status:
          description: "how the last of them was answered; null if it was not."
          type: ["integer", "null"]
        under_way: {"description": "tries at this moment, of `places`.", "type": "integer"}
        waiting: {"description": "deliveries that wait for their next try.", "type": "integer"}
        next_try:
          description: "while it fails: the earliest instant of the next one."
          type: ["string", "null"]
        says: {"description": "what to do about it; null while it does well.", "type": ["string", "null"]}
        used:
          description: "a delivery to it is on record; if none is, nobody knows how it does."
          type: boolean
        row_revision: {"type": "integer"}
    EventForm:
      description: "One transition: actor, op, both states, the reason, and the evidence if there is more than the reason."
      type: object
      required:
        - revision
        - at
        - actor
        - run_id
        - schedule
        - attempt
        - op
        - from
        - to
        - run_state
        - why
        - evidence
      properties:
        revision: {"type": "integer"}
        at: {"type": "string"}
        actor: {"type": "string"}
        run_id: {"type": ["string", "null"]}
        schedule:
          description: "NAMESPACE/NAME of the schedule of its run; null if it is of none, or the run is not kept any more."
          type: ["string", "null"]
        attempt: {"type": ["integer", "null"]}
        op: {"type": "string"}
        from: {"type": ["string", "null"]}
        to: {"type": ["string", "null"]}
        run_state:
          description: "what the run became when its attempt moved; null if it stayed as it was."
          type: ["string", "null"]
        why: {"type": ["string", "null"]}
        evidence: {"type": ["string", "null"]}
    ExplainedForm:
      description: "A planned instant, run or skipped, with the reason."
      type: object
      required: ["at", "local", "rule", "skipped", "because"]
      properties:
        at: {"type": "string"}
        local: {"type": "string"}
        rule: {"type": ["string", "null"]}
        skipped:
          description: >-
            `dst_gap` or `excluded`, or what keeps its schedule from running (`BlockedForm`); null if it runs.
            With `frozen` and `no_task` it waits, and may run later.
          type: ["string", "null"]
        because:
          description: "which rule applied and how, in words; null if none did."
          type: ["string", "null"]
        starts: {"description": "when it starts, where the schedule has jitter.", "type": "string"}
    FreezeForm:
      description: >-
        The freeze in force: since when, by which principal, and why in its own words; null if it gave no
        reason.
      type: object
      required: ["since", "by", "because"]
      properties:
        since: {"type": "string"}
        by: {"type": "string"}
        because: {"type": ["string", "null"]}
    Frozen:
      description: "Whether the cluster is frozen now."
      type: object
      required: ["again", "frozen", "unchanged", "open_attempts"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        frozen: {"type": "boolean"}
        unchanged: {"description": "it was so before.", "type": "boolean"}
        open_attempts: {"description": "those that go on.", "type": "integer"}
    Healthy:
      description: "The process serves."
      type: object
      required: ["healthy"]
      properties: {"healthy": {"enum": [true]}}
    HeldUpForm:
      description: >-
        An endpoint, `NAMESPACE/NAME`, that is off or failing, how many deliveries wait for it, and what to
        do, in words.
      type: object
      required: ["name", "waiting", "says"]
      properties: {"name": {"type": "string"}, "waiting": {"type": "integer"}, "says": {"type": "string"}}
    IncarnationAttested:
      description: "All that a lost life of a worker left uncertain is over by a human's word."
      type: object
      required: ["again", "worker", "incarnation", "attested", "attesting_does_not"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        worker: {"type": "string"}
        incarnation: {"type": "string"}
        attested: {"type": "array", "items": {"$ref": "#/components/schemas/AttestedAttempt"}}
        attesting_does_not:
          description: "what nobody should conclude from it."
          type: array
          items: {"type": "string"}
    Invited:
      description: "What the credential is for, and until when a host may take it up."
      type: object
      required: ["again", "credential", "role", "namespaces", "pools", "until", "admission_urls", "ca"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        credential: {"type": "string"}
        role: {"type": "string"}
        namespaces:
          description: "those that it may touch; null for all."
          type: ["array", "null"]
          items: {"type": "string"}
        pools:
          description: "those that a worker may execute; null for all."
          type: ["array", "null"]
          items: {"type": "string"}
        until: {"type": "string"}
        admission_urls:
          description: "where workers call, and hosts that join."
          type: array
          items: {"type": "string"}
        ca:
          description: >-
            the certificates that hosts of this cluster trust, in PEM; null where they speak no TLS with each
            other.
          type: ["string", "null"]
    JoinBody:
      description: "Body of POST /v1/join, sent with the invitation's secret as its bearer."
      type: object
      required: ["digest", "host"]
      additionalProperties: false
      properties:
        digest:
          description: "hex sha256 of the value that the host will present from now on, as its bearer."
          type: string
          pattern: "^[0-9a-f]{64}$"
        host: {"description": "what it calls itself.", "type": "string", "maxLength": 255}
        certificate_request:
          description: "in PEM, where the hosts of the cluster speak TLS with each other."
          type: ["string", "null"]
          maxLength: 4096
          default: null
    Joined:
      description: "The credential is the host's from now on."
      type: object
      required: ["again", "credential"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        credential: {"type": "string"}
        certificate:
          description: "in PEM, if one was asked for and the hosts speak TLS with each other."
          type: string
    LeftForm:
      description: >-
        A planned instant that a backfill leaves alone, and why: what is on record of it, or the rule that
        decided.
      type: object
      required: ["scheduled_for", "why"]
      properties: {"scheduled_for": {"type": "string"}, "why": {"type": "string"}}
    ManualBody:
      description: "Body of POST /v1/trigger."
      type: object
      required: ["namespace", "name"]
      additionalProperties: false
      properties:
        namespace: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        name: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        overlap:
          description: "`allow`: it runs whatever else of the schedule is open, and no other run waits for it."
          anyOf: [{"enum": ["allow"]}, {"type": "null"}]
          default: null
    MissedForm:
      description: "Missed instants that a redelivery sends: the first and the last one, and how many."
      type: object
      required: ["schedule_id", "first", "last", "count"]
      properties:
        schedule_id: {"type": "string"}
        first: {"type": "string"}
        last: {"type": "string"}
        count: {"type": "integer"}
    MissedRangeForm:
      description: "Neighbouring instants that were never sent, since their deadline had passed when they were looked at."
      type: object
      required:
        - namespace
        - schedule
        - endpoint
        - scheduled_for
        - scheduled_until
        - count
        - run_id
        - state
        - reason
        - tries
        - last_answer
        - next_try
        - deadline
      properties:
        namespace: {"type": "string"}
        schedule: {"type": "string"}
        endpoint: {"type": "null"}
        scheduled_for: {"type": "string"}
        scheduled_until: {"type": "string"}
        count: {"type": "integer"}
        run_id: {"type": "null"}
        state: {"enum": ["Skipped"]}
        reason: {"type": "string"}
        tries: {"enum": [0]}
        last_answer: {"type": "null"}
        next_try: {"type": "null"}
        deadline: {"type": "null"}
    NotReady:
      description: "The voter cannot do its part."
      type: object
      required: ["ready", "leader", "why"]
      properties:
        ready: {"enum": [false]}
        leader: {"type": ["string", "null"]}
        why: {"description": "in words.", "type": "string"}
    NotSent:
      description: "A delivery that was left alone, or a schedule whose missed instants were."
      type: object
      required: ["why"]
      properties:
        why: {"type": "string"}
        run_id: {"type": "string"}
        state: {"type": "string"}
        schedule_id: {"type": "string"}
    NotifyBody:
      description: "A rule: who is told when something happens."
      type: object
      required: ["name", "on"]
      additionalProperties: false
      properties:
        namespace:
          description: "whose schedules it is about; null for the cluster itself."
          type: ["string", "null"]
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
          default: null
        name: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        "on":
          description: "of which kinds of news."
          type: array
          items:
            anyOf:
              - enum: ["endpoint_off", "failed", "missed", "overdue", "recovered", "succeeded", "unknown"]
              - enum: ["no_worker", "voter_away"]
          minItems: 1
        schedules:
          description: "of which schedules, a pattern of names with `*` and `?`."
          type: string
          default: "*"
          pattern: "^[a-z0-9._*?-]{1,64}$"
        endpoint:
          description: "where the notices go, unless to a command; of a rule without a namespace `NAMESPACE/NAME`."
          type: ["string", "null"]
          pattern: "^([a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?/)?[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
          default: null
        command:
          description: "what tells them, with the text in `FENCEPOST_NOTICE` and its subject in `FENCEPOST_SUBJECT`."
          anyOf: [{"$ref": "#/components/schemas/CommandTarget"}, {"type": "null"}]
          default: null
        body:
          description: "`text` for people in a chat, `events` for programs."
          enum: ["events", "text"]
          default: text
        pool:
          description: "of the workers that send them."
          type: string
          default: default
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
    NotifyForm:
      description: "One rule as `notify list` shows it."
      type: object
      required:
        - namespace
        - name
        - "on"
        - schedules
        - endpoint
        - program
        - body
        - enabled
        - waiting
        - says
        - row_revision
      properties:
        namespace: {"type": "string"}
        name: {"type": "string"}
        "on":
          description: "of which kinds of news it is told."
          type: array
          items: {"type": "string"}
        schedules: {"description": "whose, a pattern of names.", "type": "string"}
        endpoint: {"type": ["string", "null"]}
        program:
          description: "that tells them in place of an endpoint; its arguments may hold secrets."
          type: ["string", "null"]
        body: {"type": "string"}
        enabled: {"type": "boolean"}
        waiting: {"description": "its notices that wait for their first or next try.", "type": "integer"}
        says:
          description: "why somebody may not have been told, and what to do; null while all arrives."
          type: ["string", "null"]
        row_revision: {"type": "integer"}
    OutputForm:
      description: "A piece of what an attempt wrote."
      type: object
      required: ["run_id", "attempt", "worker", "stream", "offset", "next", "data", "may_grow"]
      properties:
        run_id: {"type": "string"}
        attempt: {"type": "integer"}
        worker: {"type": "string"}
        stream: {"enum": ["err", "out"]}
        offset:
          description: "where it begins; further on than asked for, if what lies between was not kept."
          type: integer
        next: {"description": "what to ask for to read on.", "type": "integer"}
        data: {"description": "base64.", "type": "string"}
        may_grow:
          description: "the attempt may still write; without that, an empty piece is the end."
          type: boolean
    PlacesForm:
      description: "Places of a worker: how many there are, and how many are taken, as its last poll says."
      type: object
      required: ["kind", "pool", "taken", "most"]
      properties:
        kind:
          description: "the kind of work that has them for itself; null for all that has none of its own."
          type: ["string", "null"]
        pool: {"description": "likewise of pools.", "type": ["string", "null"]}
        taken: {"type": "integer"}
        most: {"type": "integer"}
    PlannedForm:
      description: "A planned instant, as `next` prints it too."
      type: object
      required: ["at", "local", "rule"]
      properties: {"at": {"type": "string"}, "local": {"type": "string"}, "rule": {"type": ["string", "null"]}}
    PoolBody:
      description: "A pool as its file states it: name and limit."
      type: object
      required: ["name", "limit"]
      additionalProperties: false
      properties: {"name": {"type": "string"}, "limit": {"type": "integer", "minimum": 0}}
    PreviewForm:
      description: "What an apply would do, as `namespace/name` and pool names; `apply?dry_run=true` writes nothing."
      type: object
      required:
        - dry_run
        - creates
        - changes
        - differences
        - revives
        - unchanged
        - pools
        - new_pools
        - endpoints
        - new_endpoints
        - warnings
      properties:
        dry_run: {"enum": [true]}
        creates: {"type": "array", "items": {"type": "string"}}
        changes: {"type": "array", "items": {"type": "string"}}
        differences:
          description: "of each that would change, the keys whose values would."
          type: object
          additionalProperties: {"type": "array", "items": {"type": "string"}}
        revives:
          description: "those that were deleted and would come back, enabled, under the id they had."
          type: array
          items: {"type": "string"}
        unchanged: {"type": "array", "items": {"type": "string"}}
        pools:
          description: "those that would get another limit, new ones included."
          type: array
          items: {"type": "string"}
        new_pools:
          description: "those of them that do not exist yet."
          type: array
          items: {"type": "string"}
        endpoints:
          description: "those that would change, new ones included."
          type: array
          items: {"type": "string"}
        new_endpoints:
          description: "those of them that do not exist yet."
          type: array
          items: {"type": "string"}
        warnings:
          description: "calls that workers could not make now, or not all of them."
          type: array
          items: {"type": "string"}
    RangeForm:
      description: "Neighbouring planned instants that were skipped for one reason, as `runs` lists them."
      type: object
      required:
        - namespace
        - schedule
        - schedule_id
        - timezone
        - scheduled_for
        - scheduled_until
        - count
        - run_id
        - state
        - reason
        - blocked_by
        - attempts
      properties:
        namespace: {"type": "string"}
        schedule: {"type": "string"}
        schedule_id: {"type": "string"}
        timezone: {"type": "string"}
        scheduled_for: {"type": "string"}
        scheduled_until: {"type": "string"}
        count: {"type": "integer"}
        run_id: {"type": "null"}
        state: {"enum": ["Skipped"]}
        reason: {"type": "string"}
        blocked_by:
          description: "the open run that was in the way; null where no run was."
          type: ["string", "null"]
        attempts: {"type": "array", "items": {"$ref": "#/components/schemas/AttemptForm"}}
    Ready:
      description: "The voter can do its part, and which one it sees lead."
      type: object
      required: ["ready", "leader"]
      properties: {"ready": {"enum": [true]}, "leader": {"type": "string"}}
    RedeliverBody:
      description: >-
        Body of POST /v1/redeliver: one run, or all of an endpoint that failed or was missed from an instant
        on.
      type: object
      additionalProperties: false
      properties:
        run_id: {"type": ["string", "null"], "maxLength": 64, "minLength": 1, "default": null}
        endpoint:
          description: "`NAMESPACE/NAME`; goes with `since`, RFC 3339, UTC unless it says otherwise."
          type: ["string", "null"]
          default: null
        since: {"type": ["string", "null"], "default": null}
        delivered: {"description": "also what succeeded.", "type": "boolean", "default": false}
        dry_run:
          description: "only say what would be sent; of an endpoint."
          type: boolean
          default: false
    Redelivered:
      description: "The runs that are sent once more."
      type: object
      required: ["again", "runs", "left"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        runs: {"type": "array", "items": {"type": "string"}}
        left: {"type": "array", "items": {"$ref": "#/components/schemas/NotSent"}}
        more_from:
          description: "one request takes no more; ask again for what is left, from this instant on."
          type: string
    RedeliveryForm:
      description: "What a redelivery would send; `dry_run` writes nothing."
      type: object
      required: ["dry_run", "runs", "missed", "count", "more_from", "unclear"]
      properties:
        dry_run: {"enum": [true]}
        runs: {"type": "array", "items": {"type": "string"}}
        missed: {"type": "array", "items": {"$ref": "#/components/schemas/MissedForm"}}
        count: {"description": "how many deliveries in all.", "type": "integer"}
        more_from:
          description: "one request takes no more; ask again for what is left, from this instant on. Null if that is all."
          type: ["string", "null"]
        unclear:
          description: "missed ranges that the schedule, as it is now, does not plan as they are on record: they stay."
          type: array
          items: {"$ref": "#/components/schemas/MissedRangeForm"}
    RemoteTarget:
      description: "A job to submit to a service that runs it and says when it is over: a remote engine."
      type: object
      required: ["endpoint", "body", "timeout_ms"]
      additionalProperties: false
      properties:
        kind: {"enum": ["remote"]}
        endpoint:
          description: "where that engine is: the name of an endpoint of the schedule's namespace."
          type: string
          maxLength: 64
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
        body: {"description": "what it is told, byte for byte as UTF-8.", "type": "string"}
        timeout_ms:
          description: "how long the job may run before it is told to stop, milliseconds, or null for no limit."
          type: ["integer", "null"]
          minimum: 1
          maximum: 9007199254740991
    ReplaceBody:
      description: "Body of POST /v1/voters/replace."
      type: object
      required: ["voter"]
      additionalProperties: false
      properties:
        voter: {"type": "string", "maxLength": 64, "minLength": 1}
        disk_id:
          description: "the new disk, as `voter prepare` printed it; without it, the one that is linked to the owner."
          type: ["string", "null"]
          pattern: "^[0-9a-f]{32}$"
          default: null
    Replaced:
      description: "The disk that speaks for the voter from now on."
      type: object
      required: ["voter", "disk_id", "entry"]
      properties:
        voter: {"type": "string"}
        disk_id: {"type": "string"}
        entry: {"description": "the index of the log entry that says so.", "type": "integer"}
    RerunBody:
      description: >-
        Body of POST /v1/rerun; `succeeded` also runs one again that succeeded, `despite_evidence` as for
        attest.
      type: object
      required: ["run_id"]
      additionalProperties: false
      properties:
        run_id: {"type": "string", "maxLength": 64, "minLength": 1}
        succeeded: {"type": "boolean", "default": false}
        despite_evidence: {"type": ["string", "null"], "maxLength": 1024, "minLength": 1, "default": null}
    RetryBody:
      description: "How often a confirmed failure is tried again, and when."
      type: object
      additionalProperties: false
      properties:
        attempts:
          description: "launches in all; null for 1 of a command, and for no limit of a webhook."
          type: ["integer", "null"]
          minimum: 1
          default: null
        backoff_ms:
          description: "the pause after the first failure."
          type: integer
          minimum: 0
          default: 1000
        factor:
          description: "by how much each later pause is longer; at most three decimals count, and more are refused."
          anyOf: [{"type": "integer"}, {"type": "number"}]
          default: 2
        max_ms: {"description": "the longest pause.", "type": "integer", "minimum": 0, "default": 300000}
        on_exit_codes:
          description: "if given, only an attempt that exited with one of them is tried again; -N is signal N."
          type: ["array", "null"]
          items: {"type": "integer"}
          maxItems: 256
          minItems: 1
          default: null
    RevokeCredentialBody:
      description: "Body of POST /v1/credentials/revoke; `older` ends only the value before the newest one."
      type: object
      required: ["name"]
      additionalProperties: false
      properties: {"name": {"type": "string"}, "older": {"type": "boolean", "default": false}}
    Revoked:
      description: "The credential has ended, or its older value."
      type: object
      required: ["again", "credential"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        credential: {"type": "string"}
        had_older:
          description: "whether there was an older value; said if only that was to end."
          type: boolean
        open_attempts:
          description: "those of its worker that have not ended; null for other roles."
          type: ["integer", "null"]
        uninvited:
          description: "credentials whose invitations came from its holder, and are void now."
          type: array
          items: {"type": "string"}
        let_in:
          description: "credentials that others took up by invitations of its holder; they go on."
          type: array
          items: {"type": "string"}
    RotateCredentialBody:
      description: "Body of POST /v1/credentials/rotate; `invitation` as in `AddCredentialBody`."
      type: object
      required: ["name", "invitation"]
      additionalProperties: false
      properties: {"name": {"type": "string"}, "invitation": {"type": "string", "pattern": "^[0-9a-f]{64}$"}}
    RunEndForm:
      description: "How a run ended, and when; of an Unknown one, when it was put on record."
      type: object
      required: ["run_id", "state", "at"]
      properties: {"run_id": {"type": "string"}, "state": {"type": "string"}, "at": {"type": "string"}}
    RunForm:
      description: "One run as `runs` lists it; `triggered_at` and a null `scheduled_for` for a manual one."
      type: object
      required:
        - namespace
        - schedule
        - schedule_id
        - timezone
        - scheduled_for
        - run_id
        - idempotency_key
        - state
        - reason
        - caught_up
        - late_s
        - beside
        - pool
        - endpoint
        - attempts
      properties:
        namespace: {"type": "string"}
        schedule: {"type": "string"}
        schedule_id: {"type": "string"}
        timezone: {"description": "of its schedule, as it is now.", "type": "string"}
        scheduled_for: {"type": ["string", "null"]}
        triggered_at: {"type": "string"}
        run_id: {"type": "string"}
        idempotency_key:
          description: "what commands and endpoints know the occurrence by, the same on every attempt."
          type: string
        state: {"type": "string"}
        reason: {"type": ["string", "null"]}
        caught_up:
          description: "the catch-up policy that let it run although it was late; null if it was in time."
          type: ["string", "null"]
        late_s:
          description: "how long after its instant it was put on record, seconds; null for a manual one."
          type: ["number", "null"]
        beside: {"description": "it runs beside its schedule's overlap slot.", "type": "boolean"}
        pool: {"description": "whose workers it is for.", "type": "string"}
        endpoint: {"description": "where a delivery goes; null for any other run.", "type": ["string", "null"]}
        attempts: {"type": "array", "items": {"$ref": "#/components/schemas/AttemptForm"}}
    RunMoved:
      description: "The state that the run came to."
      type: object
      required: ["again", "run_id", "state"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        run_id: {"type": "string"}
        state: {"type": "string"}
    ScheduleBody:
      description: >-
        One schedule: one of `cron`, `every_s`, `at`, `triggers`, `after`; one of `command`, `webhook`,
        `call`, `remote`.
      type: object
      required: ["namespace", "name"]
      additionalProperties: false
      properties:
        namespace: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        name: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        cron:
          description: "as in `TriggerBody`, and so are `every_s` and `at`."
          type: ["string", "null"]
          default: null
        every_s: {"type": ["integer", "null"], "default": null}
        at:
          anyOf: [{"type": "string"}, {"type": "array", "items": {"type": "string"}}, {"type": "null"}]
          default: null
        triggers:
          description: "several: it is due whenever one of them is."
          type: ["array", "null"]
          items: {"$ref": "#/components/schemas/TriggerBody"}
          default: null
        after:
          description: "another schedule of the namespace: it is due whenever a planned run of that one has succeeded."
          type: ["string", "null"]
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
          default: null
        timezone: {"description": "IANA name.", "type": "string", "default": "UTC"}
        start:
          description: "nothing is planned before this instant, written as in `at`."
          type: ["string", "null"]
          default: null
        end: {"description": "nothing is planned after it.", "type": ["string", "null"], "default": null}
        max_runs:
          description: "how many planned occurrences become runs in all; null for no limit."
          type: ["integer", "null"]
          default: null
        dst_gap: {"enum": ["next", "skip"], "default": "next"}
        dst_fold: {"enum": ["both", "first", "last"], "default": "first"}
        exclude:
          description: >-
            when it does not run, as docs/reference/schedule-file.md has it; `calendar:NAME` is one of the
            body's.
          type: array
          items: {"type": "string"}
          default: []
        catch_up:
          description: "goes with all but a webhook, as do `overlap` and `on_unknown`; null for the default."
          anyOf: [{"$ref": "#/components/schemas/CatchUpBody"}, {"type": "null"}]
          default: null
        jitter_ms: {"description": "by how much a start may be delayed.", "type": "integer", "default": 0}
        overlap:
          anyOf: [{"enum": ["allow", "cancel_previous", "queue_all", "queue_one", "skip"]}, {"type": "null"}]
          default: null
        max_concurrent:
          description: "with overlap `allow`: how many runs are open at once."
          type: ["integer", "null"]
          default: null
        queue_limit:
          description: "with overlap `queue_all`: how many wait in line."
          type: ["integer", "null"]
          default: null
        pool: {"type": "string", "default": "default", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        on_unknown: {"anyOf": [{"enum": ["hold", "prove", "release"]}, {"type": "null"}], "default": null}
        retry:
          $ref: "#/components/schemas/RetryBody"
          default: {"attempts": null, "backoff_ms": 1000, "factor": 2, "max_ms": 300000, "on_exit_codes": null}
        retention_s:
          description: "for how long ended runs are kept."
          type: integer
          default: 2592000
        keep:
          description: "how many ended runs are kept, the newest ones; null for as many as `retention_s` keeps."
          type: ["integer", "null"]
          default: null
        deadline_s:
          description: "goes with a webhook: until when each delivery is tried, from its instant on."
          type: ["integer", "null"]
          default: null
        expect_s:
          description: "how long after a success the next one is overdue; null for never."
          type: ["integer", "null"]
          default: null
        shadow:
          description: "what it plans is put on record and never runs."
          type: boolean
          default: false
        command: {"anyOf": [{"$ref": "#/components/schemas/CommandTarget"}, {"type": "null"}], "default": null}
        webhook: {"anyOf": [{"$ref": "#/components/schemas/WebhookTarget"}, {"type": "null"}], "default": null}
        call: {"anyOf": [{"$ref": "#/components/schemas/TaskTarget"}, {"type": "null"}], "default": null}
        remote: {"anyOf": [{"$ref": "#/components/schemas/RemoteTarget"}, {"type": "null"}], "default": null}
    ScheduleDeleted:
      description: "The schedule plans nothing any more; its open runs go on."
      type: object
      required: ["again", "schedule_id", "open_runs", "unchanged"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        schedule_id: {"type": "string"}
        open_runs: {"type": "integer"}
        unchanged: {"description": "it was deleted before.", "type": "boolean"}
    ScheduleForm:
      description: >-
        A schedule as it is listed: what differs from the defaults of `ScheduleBody`, without its work, and
        how it stands.
      type: object
      required:
        - namespace
        - name
        - cron
        - every_s
        - at
        - timezone
        - catch_up
        - overlap
        - pool
        - on_unknown
        - retry
        - retention_s
        - schedule_id
        - enabled
        - anchor
        - attempts
        - next
        - blocked
        - last
        - last_success
        - troubled_by
        - planned_until
        - pruned_until
        - slot_run_id
        - row_revision
      properties:
        namespace: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        name: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        cron:
          description: "as in `TriggerBody`, and so are `every_s` and `at`."
          type: ["string", "null"]
        every_s: {"type": ["integer", "null"]}
        at: {"anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}, {"type": "null"}]}
        triggers:
          description: "several: it is due whenever one of them is."
          type: ["array", "null"]
          items: {"$ref": "#/components/schemas/TriggerBody"}
        after:
          description: "another schedule of the namespace: it is due whenever a planned run of that one has succeeded."
          type: ["string", "null"]
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
        timezone: {"description": "IANA name.", "type": "string"}
        start:
          description: "nothing is planned before this instant, written as in `at`."
          type: ["string", "null"]
        end: {"description": "nothing is planned after it.", "type": ["string", "null"]}
        max_runs:
          description: "how many planned occurrences become runs in all; null for no limit."
          type: ["integer", "null"]
        dst_gap: {"enum": ["next", "skip"]}
        dst_fold: {"enum": ["both", "first", "last"]}
        exclude:
          description: >-
            when it does not run, as docs/reference/schedule-file.md has it; `calendar:NAME` is one of the
            body's.
          type: array
          items: {"type": "string"}
        catch_up:
          description: "goes with all but a webhook, as do `overlap` and `on_unknown`; null for the default."
          anyOf: [{"$ref": "#/components/schemas/CatchUpBody"}, {"type": "null"}]
        jitter_ms: {"description": "by how much a start may be delayed.", "type": "integer"}
        overlap:
          anyOf: [{"enum": ["allow", "cancel_previous", "queue_all", "queue_one", "skip"]}, {"type": "null"}]
        max_concurrent:
          description: "with overlap `allow`: how many runs are open at once."
          type: ["integer", "null"]
        queue_limit:
          description: "with overlap `queue_all`: how many wait in line."
          type: ["integer", "null"]
        pool: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        on_unknown: {"anyOf": [{"enum": ["hold", "prove", "release"]}, {"type": "null"}]}
        retry: {"$ref": "#/components/schemas/RetryBody"}
        retention_s: {"description": "for how long ended runs are kept.", "type": "integer"}
        keep:
          description: "how many ended runs are kept, the newest ones; null for as many as `retention_s` keeps."
          type: ["integer", "null"]
        deadline_s:
          description: "goes with a webhook: until when each delivery is tried, from its instant on."
          type: ["integer", "null"]
        expect_s:
          description: "how long after a success the next one is overdue; null for never."
          type: ["integer", "null"]
        shadow: {"description": "what it plans is put on record and never runs.", "type": "boolean"}
        schedule_id: {"type": "string"}
        enabled: {"type": "boolean"}
        anchor: {"description": "what an interval counts from.", "type": ["string", "null"]}
        attempts: {"description": "launches in all; null for no limit.", "type": ["integer", "null"]}
        next:
          description: "the next instant that runs; null while the schedule is blocked, or if none will come."
          anyOf: [{"$ref": "#/components/schemas/PlannedForm"}, {"type": "null"}]
        blocked:
          description: "what keeps it from running until somebody resolves it."
          anyOf: [{"$ref": "#/components/schemas/BlockedForm"}, {"type": "null"}]
        last:
          description: "how the newest run ended that has, or is Unknown."
          anyOf: [{"$ref": "#/components/schemas/RunEndForm"}, {"type": "null"}]
        last_success:
          description: "when a run last succeeded, of those that are on record."
          type: ["string", "null"]
        troubled_by:
          description: "what no success has followed yet; null while it is well."
          anyOf: [{"enum": ["failed", "missed", "overdue", "unknown"]}, {"type": "null"}]
        planned_until:
          description: "every planned instant up to here has a run or a skip, or had one."
          type: string
        pruned_until: {"description": "runs and skips up to here may be gone.", "type": ["string", "null"]}
        slot_run_id: {"description": "the run that owns the overlap slot.", "type": ["string", "null"]}
        row_revision: {"type": "integer"}
        recent:
          description: >-
            states of the runs of its newest planned instants, oldest first; what was meant to be skipped is
            left out.
          type: array
          items: {"type": "string"}
        endpoint: {"description": "where a webhook or a remote job goes.", "type": "string"}
        task: {"description": "the Python function that a call is of.", "type": "string"}
        calendars: {"type": "array", "items": {"$ref": "#/components/schemas/CalendarSize"}}
        planned_runs: {"description": "how many of `max_runs` were planned.", "type": "integer"}
    ScheduleName:
      description: >-
        Body of POST /v1/disable and /v1/delete, and what every body about one schedule has; of an endpoint
        alike.
      type: object
      required: ["namespace", "name"]
      additionalProperties: false
      properties:
        namespace: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
        name: {"type": "string", "pattern": "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"}
    ScheduleSwitched:
      description: "The schedule is enabled or disabled; its open runs go on."
      type: object
      required: ["again", "schedule_id", "enabled", "open_runs", "unchanged"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        schedule_id: {"type": "string"}
        enabled: {"type": "boolean"}
        open_runs: {"type": "integer"}
        unchanged: {"description": "it was so before.", "type": "boolean"}
    SecretName:
      description: >-
        Stands for a value that is never stored or shown: a worker reads it from its file
        `secrets/NAMESPACE/NAME`.
      type: object
      required: ["secret"]
      additionalProperties: false
      properties:
        secret:
          description: "the file's name; the namespace is the schedule's own."
          type: string
          maxLength: 64
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
    ShowForm:
      description: "One run with its trail."
      type: object
      required:
        - namespace
        - schedule
        - schedule_id
        - timezone
        - scheduled_for
        - run_id
        - idempotency_key
        - state
        - reason
        - caught_up
        - late_s
        - beside
        - pool
        - endpoint
        - not_before
        - attempts_allowed
        - retry
        - holds_slot
        - created_at
        - ended_at
        - attempts
        - events
        - unknown_because
        - waits_for
      properties:
        namespace: {"type": "string"}
        schedule: {"type": "string"}
        schedule_id: {"type": "string"}
        timezone: {"type": "string"}
        scheduled_for: {"type": ["string", "null"]}
        triggered_at: {"type": "string"}
        run_id: {"type": "string"}
        idempotency_key: {"type": "string"}
        state: {"type": "string"}
        reason: {"type": ["string", "null"]}
        caught_up:
          description: "as `RunForm` says, and so are `late_s` and `beside`."
          type: ["string", "null"]
        late_s: {"type": ["number", "null"]}
        beside: {"type": "boolean"}
        pool: {"type": "string"}
        endpoint: {"description": "where a delivery goes; null for a command.", "type": ["string", "null"]}
        not_before: {"description": "no claim before this instant.", "type": "string"}
        attempts_allowed: {"description": "launches in all; null for no limit.", "type": ["integer", "null"]}
        retry: {"description": "the policy that it froze.", "$ref": "#/components/schemas/RetryBody"}
        holds_slot: {"type": "boolean"}
        created_at: {"type": "string"}
        ended_at: {"type": ["string", "null"]}
        attempts: {"type": "array", "items": {"$ref": "#/components/schemas/AttemptInFull"}}
        events:
          description: "newest first."
          type: array
          items: {"$ref": "#/components/schemas/EventForm"}
        unknown_because:
          description: "what is known and what is not, in words; null if nothing is uncertain."
          type: ["string", "null"]
        waits_for:
          description: "what a Pending run waits for, in words; null for any other run."
          type: ["string", "null"]
    SpanForm:
      description: "How many instants of a span came to what."
      type: object
      required: ["at", "states"]
      properties:
        at: {"description": "where the span begins.", "type": "string"}
        states:
          description: >-
            run state to instants, 200 at most; a state that none is in is left out, and so is what was meant
            to be skipped.
          type: object
          additionalProperties: {"type": "integer"}
    StatusForm:
      description: "The asked voter's own view."
      type: object
      required:
        - caller
        - cluster_id
        - generation
        - cluster_version
        - node
        - role
        - owner
        - epoch
        - revision
        - term
        - applied_index
        - voters
        - workers
        - unheard
        - refused
        - uncalled
        - runs
        - waiting_pools
        - clock
        - now
        - tzdata
        - frozen
        - backup
        - timing
        - unresolved
        - troubled
        - held_up
        - untold
        - trouble
        - certificates
      properties:
        caller: {"description": "who asks.", "$ref": "#/components/schemas/CallerForm"}
        cluster_id: {"type": "string"}
        generation: {"type": "integer"}
        cluster_version:
          description: "what every voter's program knows; it grows once all voters are upgraded, and never falls."
          type: integer
        node: {"type": "string"}
        role: {"type": "string"}
        owner:
          description: "name of the owning voter, or null if this one knows of none."
          type: ["string", "null"]
        epoch: {"type": "integer"}
        revision: {"type": "integer"}
        term: {"type": "integer"}
        applied_index: {"type": "integer"}
        voters: {"type": "array", "items": {"$ref": "#/components/schemas/VoterForm"}}
        workers:
          description: "null where only the owner knows."
          type: ["array", "null"]
          items: {"$ref": "#/components/schemas/WorkerForm"}
        unheard:
          description: "as in `WorkersForm`; null likewise."
          type: ["array", "null"]
          items: {"type": "string"}
        refused:
          description: "as in `WorkersForm`; null likewise."
          type: ["object", "null"]
          additionalProperties: {"type": "string"}
        uncalled:
          description: "as in `WorkersForm`; null likewise."
          type: ["array", "null"]
          items: {"$ref": "#/components/schemas/UncalledForm"}
        runs:
          description: "state to instants."
          type: object
          additionalProperties: {"type": "integer"}
        waiting_pools:
          description: "those in which a run waits for a worker, or for its turn."
          type: array
          items: {"type": "string"}
        clock:
          description: "`ok`, `clock_stepped` or `clock_behind`; null where only the owner knows."
          type: ["string", "null"]
        now: {"description": "the instant of the newest command, which never goes back.", "type": "string"}
        tzdata:
          description: "the version of the time zone data that this voter plans by."
          type: string
        frozen:
          description: "null unless nothing is materialised, claimed or permitted."
          anyOf: [{"$ref": "#/components/schemas/FreezeForm"}, {"type": "null"}]
        backup:
          description: "when the newest backup was noted that somebody had taken and checked; null if none ever was."
          type: ["string", "null"]
        timing:
          description: "every length of time in force, seconds."
          type: object
          additionalProperties: {"type": "number"}
        unresolved:
          description: "attempts whose end a human has to resolve; `fencepost unknown` lists them."
          type: integer
        troubled:
          description: "enabled schedules that are not well, by name, the first `MOST_TROUBLED` of them."
          type: array
          items: {"$ref": "#/components/schemas/TroubledForm"}
        held_up:
          description: >-
            endpoints that are off or failing while deliveries wait for them, the first `MOST_TROUBLED` of
            them.
          type: array
          items: {"$ref": "#/components/schemas/HeldUpForm"}
        untold:
          description: "rules whose news may not have reached anybody, each with what to do."
          type: array
          items: {"type": "string"}
        trouble:
          description: "why the asked voter is not ready, in words; null while it can do its part."
          type: ["string", "null"]
        certificates:
          description: "how many days those of the asked voter and of its `authority` still last."
          type: object
          additionalProperties: {"type": "integer"}
    TaskTarget:
      description: "A Python function to call, in a worker whose program has it."
      type: object
      required: ["task", "args", "timeout_ms"]
      additionalProperties: false
      properties:
        kind: {"enum": ["task"]}
        task:
          description: "the name that `@task` gives to the function."
          type: string
          maxLength: 64
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
        args: {"description": "its arguments by name, as JSON.", "type": "object"}
        timeout_ms:
          description: "how long it may run, milliseconds, or null for no limit."
          type: ["integer", "null"]
          minimum: 1
          maximum: 9007199254740991
    TriggerBody:
      description: "One trigger; exactly one member is given."
      type: object
      additionalProperties: false
      properties:
        cron:
          description: "five cron fields, or six with the seconds first, read in the schedule's `timezone`."
          type: ["string", "null"]
          default: null
        every_s:
          description: "elapsed seconds between fires."
          type: ["integer", "null"]
          default: null
        at:
          description: "instants, RFC 3339; without an offset they are read in `timezone`."
          anyOf: [{"type": "string"}, {"type": "array", "items": {"type": "string"}}, {"type": "null"}]
          default: null
    Triggered:
      description: >-
        A run is on record; of a rule it is a notice that says that it is a test, and `run_id` is all that is
        told.
      type: object
      required: ["again", "run_id"]
      properties:
        again:
          description: "it was made before, under the same Idempotency-Key, and this is what was answered then."
          type: boolean
        run_id: {"type": "string"}
        state:
          description: "Pending, or Skipped if the schedule's overlap policy did not let it run."
          type: string
        reason: {"type": ["string", "null"]}
        blocked_by: {"description": "the open run that was in its way.", "type": "string"}
        cancelled:
          description: "runs that are being stopped for it."
          type: array
          items: {"type": "string"}
        displaced:
          description: "runs that gave up their place in line for it."
          type: array
          items: {"type": "string"}
    TroubledForm:
      description: >-
        A schedule, `NAMESPACE/NAME`, and what no success of it has followed yet: failed, unknown, missed or
        overdue.
      type: object
      required: ["name", "by"]
      properties: {"name": {"type": "string"}, "by": {"type": "string"}}
    UncalledForm:
      description: "An enabled schedule, `NAMESPACE/NAME`, whose call no worker can make now, and why, in words."
      type: object
      required: ["name", "says"]
      properties: {"name": {"type": "string"}, "says": {"type": "string"}}
    UnknownForm:
      description: "One attempt that a human may attest, as `unknown` lists it."
      type: object
      required:
        - namespace
        - schedule
        - timezone
        - scheduled_for
        - run_id
        - run_state
        - attempt
        - state
        - released
        - worker
        - incarnation
        - since
        - reason
        - why
        - permit
        - evidence
        - row_revision
      properties:
        namespace: {"type": "string"}
        schedule: {"type": "string"}
        timezone: {"type": "string"}
        scheduled_for: {"type": ["string", "null"]}
        run_id: {"type": "string"}
        run_state: {"type": "string"}
        attempt: {"type": "integer"}
        state: {"description": "`Unknown`, or `Cancelling` (whose stop stays unconfirmed).", "type": "string"}
        released:
          description: "it holds nothing (on_unknown = release), so nobody has to attest it."
          type: boolean
        worker:
          description: "null, as `incarnation`, for a place that a restore made: no claim of it is on record."
          type: ["string", "null"]
        incarnation: {"type": ["string", "null"]}
        since:
          description: "when it came into its state; null if its trail is gone."
          type: ["string", "null"]
        reason: {"type": ["string", "null"]}
        why: {"description": "what is known of why, in words.", "type": "string"}
        permit: {"type": ["integer", "null"]}
        evidence: {"type": "string"}
        row_revision: {"description": "what an attestation must name.", "type": "integer"}
    UpcomingForm:
      description: "A schedule that fires soon, and its next instant."
      type: object
      required: ["namespace", "name", "timezone", "every_s", "at", "skipped", "because"]
      properties:
        namespace: {"type": "string"}
        name: {"type": "string"}
        timezone: {"type": "string"}
        every_s: {"description": "its interval, if it has one.", "type": ["integer", "null"]}
        at:
          description: "while the cluster is frozen, the newest one that would start if that ended now, if there is one."
          type: string
        skipped: {"description": "as in `ExplainedForm`, and so is `because`.", "type": ["string", "null"]}
        because: {"type": ["string", "null"]}
        starts:
          description: "while the cluster is frozen, how many of its instants would start if that ended now."
          type: integer
    VoterForm:
      description: "One voter as the asked one sees it."
      type: object
      required:
        - name
        - connected
        - applied_index
        - disk_id
        - suffrage
        - disk_low
        - disk_full
        - version
        - clock_ahead_s
        - tzdata
      properties:
        name: {"type": "string"}
        connected: {"type": "boolean"}
        applied_index: {"type": "integer"}
        disk_id:
          description: "the disk that speaks for it now; null while it is not connected."
          type: ["string", "null"]
        suffrage:
          description: >-
            what its word is worth: `voter` counts, `catching_up` is accepted and does not count yet,
            `not_accepted` waits for `fencepost voter replace`, `retired` was replaced; null while it is not
            connected.
          type: ["string", "null"]
        disk_low:
          description: "its disk is nearly full; while that is so of most voters, nothing new begins."
          type: boolean
        disk_full:
          description: "its disk is full, as the leader hears: until there is space it neither leads, votes nor follows."
          type: boolean
        version:
          description: "the highest cluster version that its program knows; null while it is not connected."
          type: ["integer", "null"]
        clock_ahead_s:
          description: >-
            by how much its clock is ahead of the asked voter's; null for that one, and for one that was not
            heard for a while.
          type: ["number", "null"]
        tzdata:
          description: "version of its time zone data; null if it is disconnected or does not report one."
          type: ["string", "null"]
    WebhookTarget:
      description: "An HTTP request to an endpoint."
      type: object
      required: ["endpoint", "body"]
      additionalProperties: false
      properties:
        kind: {"enum": ["webhook"]}
        endpoint:
          description: "the name of an endpoint of the schedule's namespace."
          type: string
          maxLength: 64
          pattern: "^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$"
        body: {"description": "sent byte for byte as UTF-8, the same on every try.", "type": "string"}
        method:
          description: "the HTTP method; POST if omitted. A GET is sent without a body."
          enum: ["DELETE", "GET", "PATCH", "POST", "PUT"]
    WhyForm:
      description: "One planned instant."
      type: object
      required: ["at", "what", "run_id", "says"]
      properties:
        at: {"type": "string"}
        what:
          description: >-
            the state of its run; else why it has none: the reason of its skip, `pruned`, `before_definition`,
            `max_runs`, `deleted`, `disabled`, `frozen`; `due` or `planned` if it will have one; `blocked` if
            something is in its way; `waits` while a run of the schedule that it runs after has not ended.
          type: string
        run_id:
          description: "its run, or the one that was or is in its way; null if there is none."
          type: ["string", "null"]
        says: {"description": "the same in words, with the next command.", "type": "string"}
    WorkerBody:
      description: "Body of POST /v1/drain and /v1/undrain: a worker by name."
      type: object
      required: ["worker"]
      additionalProperties: false
      properties: {"worker": {"type": "string"}}
    WorkerForm:
      description: "One worker that polls the owner."
      type: object
      required: ["name", "incarnation", "last_contact_s", "drained", "takes_nothing", "pools", "places"]
      properties:
        name: {"type": "string"}
        incarnation: {"type": "string"}
        last_contact_s: {"type": "number"}
        drained: {"description": "since when it is given no more work.", "type": ["string", "null"]}
        takes_nothing: {"description": "it has no room although it runs nothing.", "type": "boolean"}
        pools:
          description: "those that it serves; null for all."
          type: ["array", "null"]
          items: {"type": "string"}
        places:
          description: "how many attempts it has at once, by kind and then by pool."
          type: array
          items: {"$ref": "#/components/schemas/PlacesForm"}
    WorkersForm:
      description: "What only the owner knows."
      type: object
      required: ["workers", "unheard", "refused", "uncalled", "clock"]
      properties:
        workers:
          description: "who has polled it, and has a valid credential still."
          type: array
          items: {"$ref": "#/components/schemas/WorkerForm"}
        unheard:
          description: >-
            names of workers with a valid credential that are not drained and have not polled since it took
            over.
          type: array
          items: {"type": "string"}
        refused:
          description: >-
            why it may not answer some workers, by name: they worked for another cluster or a later
            generation.
          type: object
          additionalProperties: {"type": "string"}
        uncalled:
          description: "the calls that no worker can make, `MOST_TROUBLED` at most."
          type: array
          items: {"$ref": "#/components/schemas/UncalledForm"}
        clock: {"description": "`ok`, `clock_stepped` or `clock_behind`.", "type": "string"}
    Problem:
      description: "RFC 9457."
      type: object
      properties:
        type: {"type": "string"}
        title: {"type": "string"}
        status: {"type": "integer", "minimum": 400, "maximum": 599}
        detail: {"description": "What, which thing, and what to do next, for a person.", "type": "string"}
        certainty:
          description: "What became of the request. After `not_done` a repeat is safe; so it is here after `unknown`."
          enum: ["done", "not_done", "unknown"]
        reason:
          description: "Why the cluster refused a change, for programs: snake_case."
          type: string
        again:
          description: "The same was answered before, under the same Idempotency-Key."
          type: boolean
        run_id: {"description": "The run that this is about.", "type": "string"}
        schedule: {"description": "The schedules that this is about, NAMESPACE/NAME.", "type": "string"}
        schedule_id: {"description": "The schedule that this is about.", "type": "string"}
        pool: {"description": "The pool that this is about.", "type": "string"}
        role: {"description": "That of the credential.", "type": "string"}
        state: {"description": "In which state the run or the attempt is.", "type": "string"}
        row_revision: {"description": "The attempt's present one.", "type": "integer"}
        after: {"description": "From when on it can be attested.", "type": "string"}
        heard: {"description": "The last word heard that says that it is alive.", "type": "string"}
        open: {"description": "How many attempts are still awaited.", "type": "integer"}
        holds: {"description": "What the namespace has stored.", "type": "string"}
        attempts:
          description: "What there is to attest, in place of what was listed."
          type: array
          items: {"$ref": "#/components/schemas/AttestedBody"}
      required: ["type", "title", "status", "detail", "certainty"]
