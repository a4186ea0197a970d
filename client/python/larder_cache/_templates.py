"""Keys and tags that are made of a function's arguments."""

import inspect
import re
from collections.abc import Callable, Iterable
from string import Formatter
from typing import Any


class Templates:
    def __init__(self, function: Callable[..., Any], key: str, tags: Iterable[str]) -> None:
        if isinstance(tags, str):
            raise TypeError("tags must be a list of strings, not one string")
        self.signature = inspect.signature(function)
        self.templates = [key, *tags]
        for template in self.templates:
            for _, field, _, _ in Formatter().parse(template):
                if field is not None and re.split(r"[.\[]", field)[0] not in self.signature.parameters:
                    names = ", ".join(self.signature.parameters) or "none"
                    raise ValueError(f"{{{field}}} in {template!r} names no parameter; the function has: {names}")

    def fill(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> list[str]:
        """Returns the key, and then the tags."""
        call = self.signature.bind(*args, **kwargs)
        call.apply_defaults()
        return [template.format_map(call.arguments) for template in self.templates]
