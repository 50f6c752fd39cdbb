"""Tells the user column of a system crontab from the first word of a command. Pure.

The crontab may come from another host, so local accounts and programs are only supporting evidence.
"""

import re
from collections.abc import Sequence
from typing import Final

from fencepost.schedules.importing.job import Defaults, Review

# `|(?!)` never matches; it works around a bug in the possessive groups of Python 3.11.2.
_USER_COLUMN: Final = re.compile(
    r"(\w[\w.@-]*+\$?)[ \t]++((?:-[nqs]++[ \t]++|(?!))*+)(?!\d*+[<>])([^\s&|;#-].*)", re.ASCII
)
_ONLY_ACCOUNTS: Final = frozenset({"root", "www-data", "nobody", "apache", "wwwrun", "ubuntu", "ec2-user"})
_ALSO_ACCOUNTS: Final = frozenset({"backup", "git", "mail", "mysql", "nginx", "postgres"})
_PROGRAM: Final = re.compile(
    r"(python|php|perl|ruby)[\d.]*|(ba|da|z)?sh|.+\.(sh|py|pl|php|rb)|cd|command|echo|eval|exec|export|for|if|printf|set"
    r"|source|test|time|ulimit|umask|while|aws|bundle|cat|certbot|chmod|chown|chronic|cp|curl|date|docker|env|find|flock"
    r"|ionice|java|kubectl|logger|logrotate|make|mkdir|mv|nice|node|nohup|npm|rclone|restic|rm|rsync|run-parts|service"
    r"|setsid|sleep|ssh|su|sudo|systemctl|tar|timeout|touch|wget"
)


def has_user_column(commands: Sequence[str]) -> bool:
    """Return whether every command starts with a possible user name, and at least one with an unmistakable one."""
    users = [match[1] for each in commands if (match := _USER_COLUMN.fullmatch(each))]
    return len(users) == len(commands) and not _ONLY_ACCOUNTS.isdisjoint(users)


def is_system_table(commands: Sequence[str], defaults: Defaults) -> bool:
    """Return whether an `etc/crontab` has its usual user column: every line can have one, or some line clearly does."""
    users = [
        match[1] for each in commands if (match := _USER_COLUMN.fullmatch(each)) and _can_be_user(match[1], defaults)
    ]
    return defaults.in_etc_crontab and (len(users) == len(commands) or not _ONLY_ACCOUNTS.isdisjoint(users))


def _can_be_user(word: str, defaults: Defaults) -> bool:
    return not _PROGRAM.fullmatch(word) or defaults.is_user(word) or word == "node"


def split_user(text: str, defaults: Defaults, review: Review) -> tuple[str | None, str]:
    """Split the text after the time fields into user and command; the user is None unless `defaults.system` is set.

    Flags the job for review if an expected user is missing, or if the crontab's kind is unknown and it may have one.
    """
    match = _USER_COLUMN.fullmatch(text)
    if defaults.system:
        if match and _can_be_user(match[1], defaults):
            return match[1], match[2] + match[3]
        review.block("this line seems to lack the user column; set command.user, or import a user crontab with --user")
    elif defaults.system is None and match and _may_be_user(match, defaults):
        review.block(
            f"{match[1]} may be a user or a program; import again with --system if the crontab has a user column, "
            "or with --user if it does not (assumed below)"
        )
    return None, text


def _may_be_user(match: re.Match[str], defaults: Defaults) -> bool:
    """Guess whether the first word after the time fields is a user name rather than a program."""
    word, options, following = match[1], match[2], match[3].split(" ")[0]
    if word in _ONLY_ACCOUNTS:
        return True
    if _PROGRAM.fullmatch(word):
        return False
    if options or (defaults.is_program(word) and (word in _ALSO_ACCOUNTS or defaults.is_user(word))):
        return bool(re.search(r"[/=\[(]", following) or _PROGRAM.fullmatch(following)) or defaults.is_program(following)
    return not defaults.is_program(word)
