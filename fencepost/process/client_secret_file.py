"""Lets the processes of tasks create a client, although its secret is withheld from their environment."""

import os
from pathlib import Path
from typing import Final

from fencepost.cluster.errors import Unfit
from fencepost.config.secret import ClientSecret
from fencepost.config.secret_source import process_variables
from fencepost.provisioning.atomic_files import replace_file

FILE_NAME: Final = "client-secret"


def share_client_secret(folder: Path) -> None:
    """Write a withheld client secret to a private file in the ledger's folder, and name that in the environment.

    Call it before any task's process starts. A copy from an earlier start is deleted if there is no such secret now.

    Raises:
        Unfit: the folder is not writable.
    """
    path, text = folder.absolute() / FILE_NAME, process_variables().get(ClientSecret.VARIABLE)
    try:
        if text:
            replace_file(path, text, 0o600)
            os.environ[ClientSecret.FILE_VARIABLE] = str(path)
        else:
            path.unlink(missing_ok=True)
    except OSError as error:
        raise Unfit(f"{path} cannot be written: {error.strerror}") from None
