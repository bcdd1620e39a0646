"""Prediction of what a frame will do with the result of its current call, from its bytecode.

This module knows the instructions of CPython 3.10 to 3.15. An unknown instruction gives
`Use.OTHER`, for which the callers change nothing.
"""

from __future__ import annotations

import enum
import opcode
import sys
from types import CodeType, FrameType
from typing import NamedTuple


class Use(enum.Enum):
    """What a statement does with a result that is always true."""

    DISCARDS = enum.auto()
    """The statement ignores the result, or only tests it."""
    ENTERS = enum.auto()
    """The result becomes the context manager of a `with` statement."""
    RETURNS = enum.auto()
    OTHER = enum.auto()


class CallSite(NamedTuple):
    use: Use
    is_await: bool
    # This reference keeps the ID of the code unique while the site is cached.
    code: CodeType


class _Instruction(NamedTuple):
    name: str
    argument: int
    # The offset of the following instruction.
    end: int


_INSTRUCTION_BYTES = 2
# Maximum number of cached call sites.
_SITES_MAX = 4096
# Maximum number of instructions to follow. This also ends a loop.
_STEPS_MAX = 256
# The argument of `CALL_INTRINSIC_1` with which the interactive prompt prints a result.
_INTRINSIC_PRINT = 1
# The attributes of a guard that only describe it.
_QUERIES = ("fence", "is_valid", "mode")

# Each entry of these tuples is a prefix of instruction names.
_AWAITS: tuple[str, ...] = ("YIELD_FROM",)
if sys.version_info >= (3, 11):
    _AWAITS = ("SEND", "YIELD_VALUE", "RESUME", "JUMP_BACKWARD_NO_", "CLEANUP_THROW", "END_SEND")
_COMPARES = ("COMPARE_OP", "IS_OP")
_DISCARDS = ("POP_TOP", "POP_JUMP_", "TO_BOOL", "UNARY_NOT", "JUMP_IF_FALSE_OR_POP", "PRINT_EXPR")
_ENDS = ("RAISE_", "RERAISE", "RETURN_")
_ENTERS = ("SETUP_WITH", "BEFORE_WITH", "BEFORE_ASYNC_WITH", "LOAD_SPECIAL")
_JUMPS = ("JUMP_ABSOLUTE", "JUMP_BACKWARD", "JUMP_FORWARD", "JUMP_IF_TRUE_OR_POP", "SEND")
_ONLY_POPS = ("POP_", "STORE_")
_READS_NOTHING = (
    *("LOAD_COMMON_CONSTANT", "LOAD_CONST", "LOAD_DEREF", "LOAD_FAST", "LOAD_GLOBAL", "LOAD_NAME"),
    *("LOAD_SMALL_INT", "PUSH_NULL", "DELETE_FAST", "NOP", "NOT_TAKEN", "POP_BLOCK"),
)
_ROTATIONS = {"ROT_TWO": 2, "ROT_THREE": 3, "ROT_FOUR": 4}

_sites: dict[tuple[int, int], CallSite] = {}


def call_site(frame: FrameType) -> CallSite:
    """Describes the call or the `await` that `frame` is executing."""
    key = id(frame.f_code), frame.f_lasti
    site = _sites.get(key)
    if site is None:
        if len(_sites) >= _SITES_MAX:
            _sites.clear()
        site = _sites[key] = _analyze(frame.f_code, frame.f_lasti)
    return site


def _analyze(code: CodeType, offset: int) -> CallSite:
    # In Python 3.11 and 3.12, a calling frame can point into the inline cache of its instruction.
    while opcode.opname[code.co_code[offset]] == "CACHE":
        offset -= _INSTRUCTION_BYTES

    current = _decode(code, offset)
    following = _decode(code, current.end)
    # In Python 3.10, a suspended frame points to the instruction before its `YIELD_FROM`.
    is_await = current.name.startswith(_AWAITS) or following.name == "YIELD_FROM"

    while is_await and following.name.startswith(_AWAITS):
        current, following = following, _decode(code, following.end)
    return CallSite(_follow(code, current.end), is_await, code)


def _follow(code: CodeType, offset: int) -> Use:
    """Follows the value on top of the stack to the instruction that consumes it.

    A `return` first leaves its `for`, `with` and `try` blocks, whose code runs above the value.
    """
    above = 0
    for _ in range(_STEPS_MAX):
        name, argument, end = step = _decode(code, offset)
        offset = _target(step) if name.startswith(_JUMPS) else end

        if name == "SWAP":
            above = {0: argument - 1, argument - 1: 0}.get(above, above)
        elif name.startswith("ROT_"):
            count = _ROTATIONS.get(name, argument)
            above = (above - 1) % count if above < count else above
        elif name.startswith(_COMPARES) and above <= 1:
            return Use.DISCARDS
        elif name.startswith(_JUMPS + _READS_NOTHING):
            above += _stack_effect(step)
        elif above > 0:
            above += _stack_effect(step)
            is_consumed = above < (0 if name.startswith(_ONLY_POPS) else 1)
            if is_consumed or name.startswith(_ENDS):
                return Use.OTHER
        elif name != "COPY":
            return _use_by(code, step)
        elif (test := _skip_to_bool(code, end)).name == "POP_JUMP_IF_TRUE":
            # The value is the result of an `or`.
            offset = _target(test)
        else:
            # After any other instruction, such as that of `:=`, a copy of the value remains in use.
            is_last = test.name in ("POP_JUMP_IF_FALSE", "LOAD_SPECIAL")
            return _use_by(code, test) if is_last else Use.OTHER
    return Use.OTHER


def _skip_to_bool(code: CodeType, offset: int) -> _Instruction:
    step = _decode(code, offset)
    return _decode(code, step.end) if step.name == "TO_BOOL" else step


def _use_by(code: CodeType, consumer: _Instruction) -> Use:
    name, argument, _ = consumer
    if name in ("LOAD_ATTR", "LOAD_METHOD"):
        attribute = code.co_names[argument >> 1 if sys.version_info >= (3, 12) else argument]
        return Use.DISCARDS if attribute in _QUERIES else Use.OTHER

    if name.startswith(_DISCARDS) or (name, argument) == ("CALL_INTRINSIC_1", _INTRINSIC_PRINT):
        return Use.DISCARDS
    if name.startswith(_ENTERS):
        return Use.ENTERS
    return Use.RETURNS if name == "RETURN_VALUE" else Use.OTHER


def _decode(code: CodeType, offset: int) -> _Instruction:
    """Returns the instruction at `offset`, including its prefixes and its inline cache."""
    data, argument = code.co_code, 0
    for start in range(offset, len(data), _INSTRUCTION_BYTES):
        name, argument = opcode.opname[data[start]], argument << 8 | data[start + 1]
        if name != "EXTENDED_ARG":
            end = start + _INSTRUCTION_BYTES
            while end < len(data) and opcode.opname[data[end]] == "CACHE":
                end += _INSTRUCTION_BYTES
            return _Instruction(name, argument, end)
    return _Instruction("RERAISE", 0, len(data))


def _target(jump: _Instruction) -> int:
    distance = jump.argument * _INSTRUCTION_BYTES
    if opcode.opmap[jump.name] in opcode.hasjabs:
        return distance
    return jump.end - distance if "BACKWARD" in jump.name else jump.end + distance


def _stack_effect(step: _Instruction) -> int:
    number = opcode.opmap[step.name]
    argument = step.argument if number >= opcode.HAVE_ARGUMENT else None
    return opcode.stack_effect(number, argument, jump=step.name.startswith(_JUMPS))
