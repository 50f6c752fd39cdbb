from datetime import date

from django.urls import path, register_converter

from billing import views


class DateConverter:
    regex = r"\d{4}-\d{2}-\d{2}"
    to_python = staticmethod(date.fromisoformat)
    to_url = staticmethod(str)


register_converter(DateConverter, "date")

urlpatterns = [
    path("customers/<int:customer>/refunds/<date:day>", views.request_refund),
    path("days/<date:day>/reports", views.request_report),
    path("reports/<int:report_id>", views.show_report),
]
