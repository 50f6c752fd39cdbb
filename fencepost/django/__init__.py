"""Django integration. Add `"fencepost.django"` to `INSTALLED_APPS`; see docs/how-to/django.md."""
