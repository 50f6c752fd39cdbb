from collections.abc import Callable
from datetime import date
from http import HTTPStatus

from django.conf import settings
from django.db import transaction
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import get_object_or_404
from django.urls import reverse
from django.utils.crypto import constant_time_compare
from django.views.decorators.http import require_GET, require_POST

from billing import payments, tasks
from billing.models import OPEN, Kind, Payment, Report

View = Callable[[HttpRequest], HttpResponse]


def require_token(view: View) -> View:
    """Middleware that stands in for your own authentication."""

    def check(request: HttpRequest) -> HttpResponse:
        given = request.headers.get("Authorization", "")
        if settings.API_TOKEN and constant_time_compare(given, f"Bearer {settings.API_TOKEN}"):
            return view(request)
        return JsonResponse({"error": "send BILLING_API_TOKEN as a bearer token"}, status=HTTPStatus.FORBIDDEN)

    return check


@require_POST
@transaction.atomic
def request_refund(_request: HttpRequest, customer: int, day: date) -> HttpResponse:
    charge = get_object_or_404(Payment, customer=customer, kind=Kind.CHARGE, day=day)
    refund = payments.add_refund(charge)
    if refund.state in OPEN:
        tasks.submit_on_commit(refund)
    return JsonResponse({"reference": refund.reference, "state": refund.state}, status=HTTPStatus.ACCEPTED)


@require_POST
@transaction.atomic
def request_report(_request: HttpRequest, day: date) -> HttpResponse:
    report = Report.objects.create(day=day)
    tasks.submit_on_commit(report)
    return JsonResponse({"poll": reverse(show_report, args=[report.pk])}, status=HTTPStatus.ACCEPTED)


@require_GET
def show_report(_request: HttpRequest, report_id: int) -> HttpResponse:
    report = get_object_or_404(Report, pk=report_id)
    return JsonResponse({"state": report.state, "result": report.result})
