import django.db.models.deletion
import django.utils.timezone
from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    dependencies = []

    operations = [
        migrations.CreateModel(
            name="Customer",
            fields=[
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("method", models.TextField(choices=[("card", "Card"), ("bank", "Bank")])),
                ("daily_cents", models.PositiveIntegerField(default=100)),
                ("subscribed_on", models.DateField(default=django.utils.timezone.localdate)),
            ],
        ),
        migrations.CreateModel(
            name="Report",
            fields=[
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("day", models.DateField()),
                ("state", models.TextField(db_index=True, default="waiting")),
                ("result", models.JSONField(null=True)),
            ],
        ),
        migrations.CreateModel(
            name="Payment",
            fields=[
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("reference", models.TextField(unique=True)),
                ("kind", models.TextField(choices=[("charge", "Charge"), ("refund", "Refund")])),
                ("day", models.DateField(db_index=True)),
                ("cents", models.PositiveIntegerField()),
                ("method", models.TextField(choices=[("card", "Card"), ("bank", "Bank")])),
                (
                    "state",
                    models.TextField(
                        choices=[
                            ("waiting", "Waiting"),
                            ("sent", "Sent"),
                            ("paid", "Paid"),
                            ("declined", "Declined"),
                            ("cancelled", "Cancelled"),
                            ("void", "Void"),
                        ],
                        db_index=True,
                        default="waiting",
                    ),
                ),
                ("opened_at", models.DateTimeField(default=django.utils.timezone.now)),
                ("sent_at", models.DateTimeField(null=True)),
                ("sent_by_run", models.TextField(default="")),
                ("sends", models.PositiveIntegerField(default=0)),
                ("decision", models.TextField(default="")),
                ("updated_at", models.DateTimeField(auto_now=True)),
                ("customer", models.ForeignKey(on_delete=django.db.models.deletion.PROTECT, to="billing.customer")),
                (
                    "refund_of",
                    models.OneToOneField(null=True, on_delete=django.db.models.deletion.PROTECT, to="billing.payment"),
                ),
            ],
        ),
    ]
