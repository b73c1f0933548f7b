# Tidewire needs no rule. kotlinx-coroutines-android names these annotations, and this app has no androidx.
-dontwarn androidx.annotation.**
