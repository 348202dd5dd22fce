"""Verifies messages with the reference library of Standard Webhooks.

Standard input is a JSON list of {"secret", "headers", "body"}. The output is a JSON list with true for each valid
signature.
"""

import json
import sys

from standardwebhooks import Webhook, WebhookVerificationError


def is_valid(case):
    try:
        Webhook(case["secret"]).verify(case["body"], case["headers"])
    except WebhookVerificationError:
        return False
    return True


print(json.dumps([is_valid(case) for case in json.load(sys.stdin)]))
