"""Stop the workers and the web server first: the earlier code writes the column `sends`."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("billing", "0001_initial")]

    operations = [
        migrations.AddField("payment", "provider_id", models.TextField(default="")),
        migrations.AddField("payment", "key_number", models.PositiveIntegerField(default=1)),
        migrations.RemoveField("payment", "sends"),
        migrations.AlterField(
            "payment",
            "state",
            models.TextField(
                choices=[
                    ("waiting", "Waiting"),
                    ("sent", "Sent"),
                    ("paid", "Paid"),
                    ("declined", "Declined"),
                    ("rejected", "Rejected"),
                    ("cancelled", "Cancelled"),
                    ("void", "Void"),
                ],
                db_index=True,
                default="waiting",
            ),
        ),
        # A declined refund is still owed.
        migrations.RunSQL(
            "UPDATE billing_payment SET state = 'rejected' WHERE kind = 'refund' AND state = 'declined'",
            reverse_sql="UPDATE billing_payment SET state = 'declined' WHERE state = 'rejected'",
        ),
        # A card payment that a 429 returned to `waiting` may have been paid, at any time since it was opened.
        migrations.RunSQL(
            "UPDATE billing_payment SET state = 'sent', sent_at = opened_at "
            "WHERE method = 'card' AND state = 'waiting' AND sent_at >= opened_at",
            reverse_sql=migrations.RunSQL.noop,
        ),
    ]
