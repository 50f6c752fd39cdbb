# Printed by `python -m tests.contracts.scheduler_document`; a test compares the two.
openapi: "3.1.0"
info:
  title: "Fencepost: webhooks"
  version: "1"
  description: >-
    What Fencepost sends to the endpoints of tenants. You may receive a request more than once; deduplicate on
    X-Idempotency-Key. docs/how-to/receive-webhooks.md shows how, in any language.
webhooks:
  delivery:
    post:
      operationId: delivery
      summary: "An instant of a schedule has come"
      description: >-
        Each planned instant of a schedule is sent at least once: again and again until you answer with a 2xx,
        for 24 hours unless the schedule says otherwise. A 2xx that is lost on the way leads to one more
        request, and so may the end of the process that sent it; two requests of one instant may also arrive
        at the same time, and instants in any order. All requests of one instant have the same
        X-Idempotency-Key and the same body, byte for byte; X-Attempt, the time stamp and the signature
        differ. So record the key in the transaction that does the work, and answer 2xx without doing anything
        if it is there already.
      parameters:
        - name: X-Idempotency-Key
          in: header
          required: true
          description: >-
            Names the instant: lower-case hex of sha256 over X-Schedule-Id and the planned instant, as texts
            without anything between; for a run that somebody asked for, `manual/` and an id stand in the
            place of the instant. The same on every request of this instant, whichever process sends it, also
            if an operator has it sent again. Deduplicate on it.
          schema:
            type: string
            pattern: "^[0-9a-f]{64}$"
        - name: X-Schedule-Id
          in: header
          required: true
          description: "The schedule, whatever it is called now."
          schema:
            type: string
            maxLength: 64
        - name: X-Run-Id
          in: header
          required: true
          description: "All attempts at this instant; the operator's commands name it so."
          schema:
            type: string
            maxLength: 64
        - name: X-Attempt
          in: header
          required: true
          description: "Counts the attempts from 1. A number may be missing: not every attempt gets as far as a request."
          schema:
            type: string
            pattern: "^[1-9][0-9]*$"
        - name: X-Scheduled-For
          in: header
          required: true
          description: >-
            The instant for which it was planned, not when it is sent; of a run that somebody asked for, when
            that was.
          schema:
            type: string
            pattern: "^\\d{4}-\\d\\d-\\d\\dT\\d\\d:\\d\\d:\\d\\d(\\.\\d{6})?Z$"
        - name: webhook-id
          in: header
          required: true
          description: "The same as X-Idempotency-Key."
          schema:
            type: string
            pattern: "^[0-9a-f]{64}$"
        - name: webhook-timestamp
          in: header
          required: true
          description: >-
            When this very request was signed, in seconds since 1970 UTC. Refuse what is more than 5 minutes
            off.
          schema:
            type: string
            pattern: "^[0-9]+$"
        - name: webhook-signature
          in: header
          required: false
          description: >-
            One or two signatures with a blank between, each `v1,` and the base64 of HMAC-SHA256 over
            `webhook-id`, `webhook-timestamp` and the body, with a dot between. Two are there while a secret
            is replaced: one that matches is enough. They cover no other header: take the key from
            `webhook-id`. Left out if the endpoint was configured without a secret.
          schema:
            type: string
            pattern: "^v1,[A-Za-z0-9+/]{43}=( v1,[A-Za-z0-9+/]{43}=)?$"
        - name: X-Signature
          in: header
          required: false
          description: "The same as webhook-signature."
          schema:
            type: string
      requestBody:
        required: true
        description: "The text that the schedule states, in UTF-8. Verify the bytes before you parse them."
        content:
          application/json:
            schema: {}
      responses:
        "2XX":
          description: >-
            You have it. Once this answer has reached Fencepost, the instant is sent again only if an operator
            asks for that or restores an earlier state.
        "410":
          description: >-
            You want no more. A second one in a row, for another instant, switches the endpoint off until an
            operator enables it.
        default:
          description: >-
            Sent again later, with growing pauses. So it is after a redirect, which is not followed, after an
            answer that is cut off or too late, and after none.
          headers:
            Retry-After:
              description: "Seconds, or an instant: nothing is sent for this instant before, an hour at most."
              schema:
                type: string
  notice:
    post:
      operationId: notice
      summary: "Something happened to schedules"
      description: >-
        What happened to schedules, for a rule whose `body` is `events`. The headers are those of a delivery;
        the key names this notice. `succeeded` means that a command ended with 0, or that an endpoint was seen
        to answer with a 2xx, and nothing more. Ignore members and types that you do not know.
      parameters:
        - name: X-Idempotency-Key
          in: header
          required: true
          description: >-
            Names the instant: lower-case hex of sha256 over X-Schedule-Id and the planned instant, as texts
            without anything between; for a run that somebody asked for, `manual/` and an id stand in the
            place of the instant. The same on every request of this instant, whichever process sends it, also
            if an operator has it sent again. Deduplicate on it.
          schema:
            type: string
            pattern: "^[0-9a-f]{64}$"
        - name: X-Schedule-Id
          in: header
          required: true
          description: "The schedule, whatever it is called now."
          schema:
            type: string
            maxLength: 64
        - name: X-Run-Id
          in: header
          required: true
          description: "All attempts at this instant; the operator's commands name it so."
          schema:
            type: string
            maxLength: 64
        - name: X-Attempt
          in: header
          required: true
          description: "Counts the attempts from 1. A number may be missing: not every attempt gets as far as a request."
          schema:
            type: string
            pattern: "^[1-9][0-9]*$"
        - name: X-Scheduled-For
          in: header
          required: true
          description: >-
            The instant for which it was planned, not when it is sent; of a run that somebody asked for, when
            that was.
          schema:
            type: string
            pattern: "^\\d{4}-\\d\\d-\\d\\dT\\d\\d:\\d\\d:\\d\\d(\\.\\d{6})?Z$"
        - name: webhook-id
          in: header
          required: true
          description: "The same as X-Idempotency-Key."
          schema:
            type: string
            pattern: "^[0-9a-f]{64}$"
        - name: webhook-timestamp
          in: header
          required: true
          description: >-
            When this very request was signed, in seconds since 1970 UTC. Refuse what is more than 5 minutes
            off.
          schema:
            type: string
            pattern: "^[0-9]+$"
        - name: webhook-signature
          in: header
          required: false
          description: >-
            One or two signatures with a blank between, each `v1,` and the base64 of HMAC-SHA256 over
            `webhook-id`, `webhook-timestamp` and the body, with a dot between. Two are there while a secret
            is replaced: one that matches is enough. They cover no other header: take the key from
            `webhook-id`. Left out if the endpoint was configured without a secret.
          schema:
            type: string
            pattern: "^v1,[A-Za-z0-9+/]{43}=( v1,[A-Za-z0-9+/]{43}=)?$"
        - name: X-Signature
          in: header
          required: false
          description: "The same as webhook-signature."
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required:
                - notice
                - count
                - events
              properties:
                notice:
                  type: string
                  description: "The rule, as NAMESPACE/NAME."
                count:
                  type: integer
                  description: "How much happened; `events` names the first 20."
                events:
                  type: array
                  items:
                    type: object
                    required:
                      - type
                      - at
                      - namespace
                      - text
                    properties:
                      type:
                        type: string
                        enum:
                          - endpoint.off
                          - notice.test
                          - pool.no_worker
                          - schedule.overdue
                          - schedule.run.failed
                          - schedule.run.missed
                          - schedule.run.recovered
                          - schedule.run.succeeded
                          - schedule.run.unknown
                          - voter.away
                        description: "What happened."
                      at:
                        type: string
                        description: "When it was put on record."
                      namespace:
                        type: string
                        description: Where.
                      schedule:
                        type: string
                        description: "To which schedule, by its name; left out for an endpoint."
                      endpoint:
                        type: string
                        description: "To which endpoint."
                      run_id:
                        type: string
                        description: "To which run."
                      scheduled_for:
                        type: string
                        description: >-
                          The instant for which it was planned, the first one that was missed, or since when a
                          success is overdue.
                      scheduled_until:
                        type: string
                        description: "The last one that was missed."
                      count:
                        type: integer
                        description: "How many were missed, if more than one."
                      reason:
                        type: string
                        description: "Why, in snake_case."
                      exit_code:
                        type: integer
                        description: "Of the command."
                      http_status:
                        type: integer
                        description: "Of the endpoint's last answer."
                      text:
                        type: string
                        description: "The same for a person, with the command that helps."
      responses:
        "2XX":
          description: >-
            You have it. Once this answer has reached Fencepost, the instant is sent again only if an operator
            asks for that or restores an earlier state.
        "410":
          description: >-
            You want no more. A second one in a row, for another instant, switches the endpoint off until an
            operator enables it.
        default:
          description: >-
            Sent again later, with growing pauses. So it is after a redirect, which is not followed, after an
            answer that is cut off or too late, and after none.
          headers:
            Retry-After:
              description: "Seconds, or an instant: nothing is sent for this instant before, an hour at most."
              schema:
                type: string
