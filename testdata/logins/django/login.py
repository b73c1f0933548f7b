"""Signs access tokens with Simple JWT's default settings. See ../run.sh."""

import sys
from pathlib import Path

import django
from django.conf import settings
from django.core.management.utils import get_random_secret_key

settings.configure(SECRET_KEY=get_random_secret_key(), INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"])
django.setup()

# These modules read the settings when they are imported.
from django.contrib.auth.models import User
from rest_framework_simplejwt.tokens import RefreshToken

Path(sys.argv[1]).write_text(settings.SECRET_KEY + "\n")
for user in sys.argv[2:]:
    print(RefreshToken.for_user(User(id=int(user))).access_token)
